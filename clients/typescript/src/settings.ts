import { existsSync, readFileSync } from "node:fs";
import { homedir, hostname } from "node:os";
import { basename } from "node:path";
import { type ConnectionOptions, createSecureContext } from "node:tls";
import { demand, isAtLeast } from "./arguments.js";

/** Options override the variables of the environment. Durations are milliseconds. */
export interface ClientOptions {
  /** One or more servers, separated by commas. Default: `TENURE_URL`, or `http://127.0.0.1:7420`. */
  url?: string;
  /** Default: `TENURE_API_KEY`, `TENURE_API_KEY_FILE`, or the key of a server on this machine. */
  apiKey?: string;
  /** Options of `tls.connect`. `ca`, `cert` and `key` replace `TENURE_CA`, `TENURE_CERT` and `TENURE_KEY`. */
  tls?: ConnectionOptions;
  /** Extra headers of each request. Default: `TENURE_HEADERS`. */
  headers?: Readonly<Record<string, string>>;
  /**
   * How long failed requests are repeated after the end of a wait. 0 counts as 1,000, because the first attempt needs
   * time, too. Default: `TENURE_CONNECT_TIMEOUT`, or 10,000.
   */
  connectTimeout?: number;
  /** How long the locks outlast the last keep-alive; at least 1,000. Default: 15,000. */
  sessionTtl?: number;
  /** Gets a warning for each loss and each outage. Default: `console`. */
  logger?: { warn(message: string): void };
}

export type Settings = ReturnType<typeof readSettings>;
/** Returns the value of `TENURE_<name>`, unless that is empty. */
type Variables = (name: string) => string | undefined;

const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000 };
const OWN_HEADER = /^(host|authorization|connection|content-length|content-type|transfer-encoding):/i;

/** Reads the files that the settings name. Throws a `TypeError` that names the setting and shows no secret. */
export function readSettings(options: ClientOptions, environment: NodeJS.ProcessEnv) {
  const variable: Variables = (name) => environment[`TENURE_${name}`]?.trim() || undefined;
  demand(typeof options === "object" && options, "options must be an object such as { url }");
  demand(!variable("PROXY"), "TENURE_PROXY is not supported: this client connects directly");
  const { sessionTtl = 15_000, connectTimeout = parseMs(variable("CONNECT_TIMEOUT") ?? "10") } = options;
  demand(isAtLeast(sessionTtl, 1000), "sessionTtl must be at least 1000 milliseconds");
  demand(isAtLeast(connectTimeout, 0), "connectTimeout must be milliseconds; TENURE_CONNECT_TIMEOUT is like 10 or 30s");
  const urls = `${options.url || (variable("URL") ?? "http://127.0.0.1:7420")}`.split(",").map(parseUrl);
  const headers = encodeHeaders(options, variable, options.apiKey || variable("API_KEY") || readKey(variable, urls));
  const tls = urls.some((url) => url.protocol === "https:") ? readTls(options.tls, variable) : {};
  const log = async (message: string) => (options.logger ?? console).warn(`tenure: ${message}`);
  // A logger that fails, at once or later, must not stop keep-alives.
  const warn = (message: string) => void log(message).catch(() => {});
  const user = environment.USER ?? environment.LOGNAME ?? environment.USERNAME ?? process.getuid?.();
  const note = `${user}@${hostname()}:${process.pid} ${basename(process.argv[1] ?? "node")}`;
  return { urls, headers, tls, connectTimeout: connectTimeout || 1000, sessionTtl, note, warn };
}

function parseUrl(text: string): URL {
  demand(URL.canParse(text), "url (TENURE_URL) must list addresses such as http://host:7420");
  const url = new URL(text);
  demand(/^https?:$/.test(url.protocol), `url (TENURE_URL): ${url.protocol} is not supported, only http: and https:`);
  demand(!url.search, "url (TENURE_URL): parameters such as ?prefix= are not supported");
  demand(!url.username && !url.password, "url (TENURE_URL): a user or password is not supported, use an API key");
  return url;
}

/** Seconds, or parts with units such as `1m30s`. Anything else is `NaN`. */
function parseMs(text: string): number {
  const parts = [...text.matchAll(/(\d*\.?\d+) *([a-z]+|$) */gy)];
  if (parts.map(([part]) => part).join("") !== text) return NaN;
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * Number(UNIT_MS[unit || "s"]), 0);
}

function encodeHeaders({ headers }: ClientOptions, variable: Variables, key: string | undefined): string {
  const given = headers ? Object.entries(headers).map((pair) => pair.join(": ")) : variable("HEADERS")?.split("\n");
  const lines = (given ?? []).map((line) => line.trim()).filter(Boolean);
  for (const line of lines) {
    demand(/^[\w!#$%&'*+.^`|~-]+:[\t -~]*$/.test(line), "headers (TENURE_HEADERS) must be `Name: value` in ASCII");
    demand(!OWN_HEADER.test(line), `headers (TENURE_HEADERS): the client sets ${line.split(":")[0]} itself`);
  }
  demand(/^[ -~]*$/.test(`${key}`.trim()), "apiKey (TENURE_API_KEY) must be printable ASCII");
  if (key) lines.push(`Authorization: Bearer ${key}`.trim());
  return [...lines, "Content-Type: application/json"].join("\r\n");
}

function readKey(variable: Variables, urls: URL[]): string | undefined {
  const isLoopback = urls.every((url) => /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname));
  const local = expandHome(`${variable("DATA") ?? "tenure-data"}/api-key`);
  const path = variable("API_KEY_FILE") ?? (isLoopback && existsSync(local) ? local : undefined);
  // `trim` also removes a byte order mark.
  const key = readFile("TENURE_API_KEY_FILE", path)?.trim();
  demand(key !== "", "TENURE_API_KEY_FILE: the file is empty");
  return key?.split(/[\r\n]/)[0];
}

function readTls(options: ConnectionOptions | undefined, variable: Variables): ConnectionOptions {
  const read = (name: string) => readFile(`TENURE_${name}`, variable(name));
  const { ca = read("CA"), cert = read("CERT"), key = read("KEY") } = options ?? {};
  demand(typeof ca !== "string" || ca.includes("CERTIFICATE-----"), "tls.ca (TENURE_CA) has no certificate in PEM");
  demand(!cert === !key, "tls.cert and tls.key (TENURE_CERT, TENURE_KEY) must be set together");
  try {
    return { secureContext: createSecureContext({ ...options, ca, cert, key }), ...options };
  } catch (cause) {
    throw new TypeError(`tls (TENURE_CERT, TENURE_KEY) is invalid: ${cause}`, { cause });
  }
}

function readFile(variable: string, path: string | undefined): string | undefined {
  try {
    return path && readFileSync(expandHome(path), "utf8");
  } catch (error) {
    // Without the path, which can be a key in the wrong variable.
    throw new TypeError(`${variable}: cannot read the file: ${(error as NodeJS.ErrnoException).code}`);
  }
}

function expandHome(path: string): string {
  return path.replace(/^~(?=\/|$)/, homedir);
}
