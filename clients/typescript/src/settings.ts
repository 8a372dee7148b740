import { existsSync } from "node:fs";
import type { Agent } from "node:http";
import { homedir, hostname, userInfo } from "node:os";
import { basename, isAbsolute } from "node:path";
import type { ConnectionOptions } from "node:tls";
import { demand, demandLockDelay, demandValue, isAtLeast, isText, NAME_BYTES_MAX } from "./arguments.js";
import { readKey, readTls, type Secrets } from "./credentials.js";
import { checkHeaders, type HeaderFunction, type HeaderValues, parseHeaders } from "./headers.js";
import { Prefix } from "./prefix.js";
import { chooseProxy, mayBunUseProxy } from "./proxy.js";

/** Options override the variables of the environment. Durations are milliseconds. */
export interface ClientOptions {
  /**
   * One or more servers, separated by commas. `?prefix=staging/` at the end puts that before each name. Default:
   * `TENURE_URL`, or `http://127.0.0.1:7420`.
   */
  url?: string;
  /** Default: `TENURE_API_KEY`, `TENURE_API_KEY_FILE`, or, without a proxy or `agent`, the key of a local server. */
  apiKey?: string;
  /**
   * Options of `tls.connect`. `ca`, `cert` and `key` replace `TENURE_CA`, `TENURE_CERT` and `TENURE_KEY`. With a CA, the
   * client refuses `http:`, except on loopback.
   */
  tls?: ConnectionOptions;
  /**
   * Extra headers of each request. A function is called for each request. Its last result is used if it fails or takes
   * 250 ms, and while the event loop is blocked. Default: `TENURE_HEADERS`.
   */
  headers?: HeaderValues | HeaderFunction;
  /** A forward proxy, `http://user:password@host:port`. Default: `TENURE_PROXY`. */
  proxy?: string;
  /** Makes all connections, in place of `proxy`. It must allow 32 sockets. */
  agent?: Agent;
  /**
   * Whether a worker thread renews the locks while the event loop is blocked. A thread cannot use `agent`, nor functions
   * or a `secureContext` in `tls`. With those the default is false, and true makes the thread connect without them.
   */
  renewInThread?: boolean;
  /** How long before the end of its validity a lock counts as lost. Default: a quarter of the TTL, at most 5,000. */
  grace?: number;
  /** The default of the option `lockDelay` of each lock. */
  lockDelay?: number;
  /**
   * How long a call that does not wait repeats failed requests. 0 counts as 1,000, because the first attempt needs
   * time, too. Default: `TENURE_CONNECT_TIMEOUT`, or 10,000.
   */
  connectTimeout?: number;
  /** How long the locks outlast the last keep-alive; at least 1,000. Default: 15,000. */
  sessionTtl?: number;
  /** Gets a warning for each loss and each outage. Default: `console`. */
  logger?: { warn(message: string): void };
}

export type Address = { url: string; proxy: string | undefined };
export type Warn = (message: string) => void;

/** What is needed to send requests. */
export interface Access {
  addresses: Address[];
  secrets: Secrets;
  headers: HeaderValues | HeaderFunction;
  agent?: Agent;
}

export interface Settings {
  access: Access;
  prefix: Prefix;
  connectTimeout: number;
  sessionTtl: number;
  grace: number;
  lockDelay: number;
  renewInThread: boolean;
  note: string;
  warn: Warn;
}

/** Returns the value of `TENURE_<name>`, unless that is empty. */
type Variables = (name: string) => string | undefined;

const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000 };
/** With fewer, keep-alives could wait behind other requests. */
const AGENT_SOCKETS_MIN = 32;

/** Reads the files that the settings name. Throws a `TypeError` that names the setting and shows no secret. */
export function readSettings(options: ClientOptions, environment: NodeJS.ProcessEnv): Settings {
  const variable: Variables = (name) => environment[`TENURE_${name}`]?.trim() || undefined;
  demand(typeof options === "object" && options, "options must be an object such as { url }");
  const { sessionTtl = 15_000, connectTimeout = parseConnectTimeout(variable("CONNECT_TIMEOUT") ?? "10") } = options;
  const { agent, tls = {}, grace = Math.min(sessionTtl / 4, 5000), lockDelay = 0 } = options;
  const { renewInThread = !agent && Object.entries(tls).every(isTransferable) } = options;
  demandValue(isAtLeast(sessionTtl, 1000), "sessionTtl must be at least 1000 milliseconds", sessionTtl);
  demandValue(isAtLeast(connectTimeout, 0), "connectTimeout must be 0 or more milliseconds", connectTimeout);
  demandValue(
    isAtLeast(grace, 0) && grace <= sessionTtl / 2,
    `grace must be from 0 to ${sessionTtl / 2} milliseconds (half of sessionTtl)`,
    grace,
  );
  demandValue(typeof renewInThread === "boolean", "renewInThread must be a boolean", renewInThread);
  demandLockDelay(lockDelay);
  const sockets = Math.min(agent?.maxSockets ?? Infinity, agent?.maxTotalSockets ?? Infinity);
  demand(
    !agent || (typeof agent === "object" && sockets >= AGENT_SOCKETS_MIN),
    `agent must be an http.Agent that allows at least ${AGENT_SOCKETS_MIN} sockets (maxSockets, maxTotalSockets)`,
  );

  const { urls, prefix } = parseUrls(`${options.url || (variable("URL") ?? "http://127.0.0.1:7420")}`);
  if (tls.ca || variable("CA")) urls.forEach(demandEncryption);
  const proxy = options.proxy ?? variable("PROXY");
  const headers = options.headers ?? parseHeaders(variable("HEADERS") ?? "");
  const addresses = urls.map((url) => ({ url: url.href, proxy: chooseProxy(url, proxy, environment) }));
  const mayUseProxy =
    agent || addresses.some(({ proxy }) => proxy) || urls.some((url) => mayBunUseProxy(url, environment));
  const staysOnMachine = !mayUseProxy && urls.every(isLoopback);
  const access = {
    addresses,
    secrets: readSecrets(options, variable, urls, staysOnMachine ? localKeyFile(variable, environment) : undefined),
    headers: typeof headers === "function" ? headers : checkHeaders(headers),
    agent,
  };
  const log = async (message: string) => (options.logger ?? console).warn(`tenure: ${message}`);
  // A logger that fails, at once or later, must not stop keep-alives.
  const warn = (message: string) => void log(message).catch(() => {});
  const user = environment.USER ?? environment.LOGNAME ?? environment.USERNAME ?? process.getuid?.();
  const note = `${user}@${hostname()}:${process.pid} ${basename(process.argv[1] ?? "node")}`;
  return {
    access,
    prefix,
    connectTimeout: connectTimeout || 1000,
    sessionTtl,
    grace,
    lockDelay,
    renewInThread,
    note,
    warn,
  };
}

/** Whether an option of TLS can be passed to another thread. */
export function isTransferable([name, value]: [string, unknown]): boolean {
  return name !== "secureContext" && typeof value !== "function";
}

function parseUrls(list: string): { urls: URL[]; prefix: Prefix } {
  const parts = list.split(",").map((text) => text.trim().split(/\?(.*)/s));
  const urls = parts.map(([address = ""]) => parseUrl(address));
  const [prefix = "", other] = new Set(parts.map(([, query = ""]) => parsePrefix(query)).filter(Boolean));
  demand(!other, "url (TENURE_URL): all servers must have the same prefix");
  return { urls, prefix: new Prefix(prefix) };
}

/** Without `URLSearchParams`, which takes `+` for a space and accepts a wrong encoding. */
function parsePrefix(query: string): string {
  const [parameter = "prefix=", other] = query.split("&").filter(Boolean);
  demand(
    parameter.startsWith("prefix=") && !other,
    "url (TENURE_URL): prefix must be the only parameter and appear once, as in ?prefix=staging/",
  );
  try {
    const prefix = decodeURIComponent(parameter.slice("prefix=".length));
    if (isText(prefix, NAME_BYTES_MAX)) return prefix;
  } catch {
    // It is wrongly encoded.
  }
  throw new TypeError(
    "url (TENURE_URL): the prefix must be at most 512 bytes of percent-encoded text without control characters",
  );
}

function parseUrl(text: string): URL {
  demand(URL.canParse(text), "url (TENURE_URL) must be a URL such as http://host:7420, or several separated by commas");
  const url = new URL(text);
  // Without a slash after the colon, the text before it can be a key.
  const scheme = url.href.startsWith(`${url.protocol}/`) ? url.protocol : "anything else";
  demand(
    /^https?:$/.test(url.protocol),
    `url (TENURE_URL) must begin with http:// or https://; ${scheme} is not supported`,
  );
  demand(
    !url.username && !url.password,
    "url (TENURE_URL) must not contain a user or password: use apiKey (TENURE_API_KEY)",
  );
  return url;
}

function parseConnectTimeout(text: string): number {
  const timeoutMs = parseMs(text);
  demand(isAtLeast(timeoutMs, 0), "TENURE_CONNECT_TIMEOUT must be a duration such as 30s or 500ms");
  return timeoutMs;
}

/** Seconds, or parts with units such as `1m30s`. Anything else is `NaN`. */
function parseMs(text: string): number {
  const parts = [...text.matchAll(/(\d*\.?\d+) *([a-z]+|$) */gy)];
  if (parts.map(([part]) => part).join("") !== text) return NaN;
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * Number(UNIT_MS[unit || "s"]), 0);
}

/** Keeps a mistyped scheme from sending the key in plain text. */
function demandEncryption(url: URL): void {
  demand(
    url.protocol === "https:" || isLoopback(url),
    `http://${url.hostname}:${url.port || 80} is not encrypted, although a certificate authority is configured for it (check TENURE_CA, or ca in client.toml): use https://`,
  );
}

function isLoopback({ hostname }: URL): boolean {
  return /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);
}

function readSecrets(options: ClientOptions, variable: Variables, urls: URL[], localFile: string | undefined): Secrets {
  const path = (name: string) => withHome(variable(name));
  const givenKey = options.apiKey ? `${options.apiKey}`.trim() : variable("API_KEY");
  demand(/^[ -~]*$/.test(givenKey ?? ""), "apiKey (TENURE_API_KEY) must be printable ASCII");
  // Without the comment in the call, `next build` takes the key for an asset, and copies it into the deployment.
  const defaultFile = localFile && existsSync(/* turbopackIgnore: true */ localFile) ? localFile : undefined;
  const keyFile = givenKey ? undefined : (path("API_KEY_FILE") ?? defaultFile);
  const key = keyFile ? readKey(keyFile) : givenKey;
  if (urls.every((url) => url.protocol === "http:")) return { key, keyFile, tls: {}, tlsFiles: {} };

  const { tls = {} } = options;
  const file = (option: "ca" | "cert" | "key") => (tls[option] ? undefined : path(option.toUpperCase()));
  const tlsFiles = { ca: file("ca"), cert: file("cert"), key: file("key") };
  return { key, keyFile, tls: readTls(tls, tlsFiles), tlsFiles };
}

/** That of a server which this user has started. The default never depends on the working directory. */
function localKeyFile(variable: Variables, { XDG_STATE_HOME }: NodeJS.ProcessEnv): string | undefined {
  const state = [XDG_STATE_HOME, withHome("~/.local/state")].find((path) => path && isAbsolute(path));
  const data = withHome(variable("DATA")) ?? (state && `${state}/tenure`);
  return data && `${data}/api-key`;
}

function withHome(path: string | undefined): string | undefined {
  return path?.replace(/^~(?=\/|$)/, () => homeDirectory() || "~");
}

function homeDirectory(): string | undefined {
  try {
    // `homedir()` returns an empty `HOME` as it is.
    return homedir() || userInfo().homedir;
  } catch {
    // A container can have no entry for its user.
    return undefined;
  }
}
