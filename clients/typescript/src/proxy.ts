import http from "node:http";
import https from "node:https";
import { unescape as decode } from "node:querystring";
import type { Duplex } from "node:stream";
import tls from "node:tls";
import { demand } from "./arguments.js";

const TUNNEL_MAX_MS = 5000;

/** The forward proxy for a server. As in Node itself, the usual variables count only with `NODE_USE_ENV_PROXY=1`. */
export function chooseProxy(url: URL, given: string | undefined, environment: NodeJS.ProcessEnv): string | undefined {
  const usesVariables = environment.NODE_USE_ENV_PROXY === "1" && !isExempt(url, variable(environment, "no") ?? "");
  const proxy = given ?? (usesVariables ? variable(environment, url.protocol.slice(0, -1)) : undefined);
  if (!proxy) return undefined;
  demand(
    URL.canParse(proxy) && /^http:/i.test(proxy),
    "proxy (TENURE_PROXY) must be an http: URL such as http://host:3128",
  );
  demand(!process.versions.bun, "proxy (TENURE_PROXY) is not supported in Bun: unset it, or use Node");
  return proxy;
}

/** Bun follows the usual variables by itself, also for loopback, and has its own rules for `NO_PROXY`. */
export function mayBunUseProxy(url: URL, environment: NodeJS.ProcessEnv): boolean {
  return Boolean(process.versions.bun && variable(environment, url.protocol.slice(0, -1)));
}

function variable(environment: NodeJS.ProcessEnv, prefix: string): string | undefined {
  return environment[`${prefix}_proxy`] || environment[`${prefix.toUpperCase()}_PROXY`];
}

function isExempt({ host, hostname }: URL, list: string): boolean {
  const entries = list
    .toLowerCase()
    .split(/[\s,]+/)
    .map((entry) => entry.replace(/^\*?\./, ""));
  return entries.some((entry) => entry === "*" || [host, hostname].some((name) => `.${name}`.endsWith(`.${entry}`)));
}

export function proxyHeaders({ username, password }: URL): http.OutgoingHttpHeaders {
  if (!username) return {};
  return { "proxy-authorization": `Basic ${Buffer.from(decode(`${username}:${password}`)).toString("base64")}` };
}

/** Makes TLS connections through a proxy, which Node 20 cannot do by itself. */
export class TunnelAgent extends https.Agent {
  readonly #proxy: URL;
  readonly #authority: string;

  constructor(proxy: URL, server: URL, options: https.AgentOptions) {
    super(options);
    this.#proxy = proxy;
    this.#authority = `${server.hostname}:${server.port || 443}`;
  }

  override createConnection(options: object, done?: (error: Error | null, socket: Duplex) => void): undefined {
    const fail = done as (error: Error) => void;
    const headers = { host: this.#authority, ...proxyHeaders(this.#proxy) };
    const request = http.request(this.#proxy.origin, {
      method: "CONNECT",
      path: this.#authority,
      headers,
      agent: false,
      timeout: TUNNEL_MAX_MS,
    });
    request.on("socket", (socket) => socket.unref());
    request.on("timeout", () => request.destroy(new Error("no response from the proxy")));
    request.on("error", fail);
    request.on("connect", ({ statusCode }, socket) => {
      if (statusCode === 200) return done?.(null, tls.connect({ ...options, socket: socket.setTimeout(0) }));
      socket.destroy();
      fail(new Error(`the proxy has refused the connection to the server with status ${statusCode}`));
    });
    request.end();
  }
}
