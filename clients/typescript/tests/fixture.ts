/** A real server, a proxy with faults, and clients that are closed after their test. */

import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import http from "node:http";
import { type AddressInfo, connect, type Server as Listener } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { type ClientOptions, Tenure } from "../src/index.js";

export const KEY = "key-of-the-typescript-tests";
export const run = promisify(execFile);
export const PROGRAM = process.env.TENURE_BIN ?? assert.fail("TENURE_BIN must be the path of the program tenure");
const bunPlatform = process.arch === "x64" ? "x64-baseline" : "aarch64";
export const BUN = fileURLToPath(
  new URL(`../../recipes/node_modules/@oven/bun-linux-${bunPlatform}/bin/bun`, import.meta.url),
);
const WAIT_MAX_MS = 60_000;

for (const name of Object.keys(process.env)) if (name.startsWith("TENURE_")) delete process.env[name];
process.env.TENURE_CONFIG = "/dev/null";
process.on("warning", (warning) => assert.fail(warning));

export interface View {
  holders: { token: number; owner: string; note: string; session: string }[];
  history: { owner: string; note: string; run?: { outcome: string } }[];
  queue_length: number;
}

export class Server {
  private constructor(
    readonly url: string,
    readonly child: ChildProcess,
  ) {}

  static start(...flags: string[]): Promise<Server> {
    return Server.#serve(["--durability=memory", ...flags]);
  }

  /** A copy of the directory has all that this server has acknowledged. */
  static startOn(directory: string): Promise<Server> {
    return Server.#serve([`--data=${directory}`]);
  }

  /** The server ends with this process, and does not keep it alive. */
  static async #serve(flags: string[]): Promise<Server> {
    const command = ["serve", "--exit-with-stdin", "--listen=127.0.0.1:0", "--log-level=error"];
    const child = spawn(PROGRAM, [...command, ...flags], {
      cwd: makeDirectory(),
      env: { ...process.env, TENURE_API_KEY: KEY },
    });
    let output = "";
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (data) => (output += data));
    const url = await eventually(() => {
      assert.equal(child.exitCode, null, output);
      return /serving at (\S+)\s/.exec(output)?.[1];
    });
    for (const handle of [child, ...child.stdio]) (handle as { unref(): void }).unref();
    return new Server(url, child);
  }

  /** Its warnings are in `warnings`. */
  client(t: TestContext, options: ClientOptions = {}): Tenure & { warnings: string[] } {
    const warnings: string[] = [];
    const logger = { warn: (message: string) => warnings.push(message) };
    const locks = new Tenure({ url: this.url, apiKey: KEY, logger, ...options });
    t.after(() => locks.close({ timeout: 0 }));
    return Object.assign(locks, { warnings });
  }

  get variables(): NodeJS.ProcessEnv {
    return { ...process.env, TENURE_URL: this.url, TENURE_API_KEY: KEY };
  }

  async call(path: string, body?: object): Promise<unknown> {
    const { status, content } = await forward(this.url, `/v1/${path}`, body && JSON.stringify(body));
    assert.ok(status < 300, content);
    return JSON.parse(content);
  }

  view(name: string): Promise<View> {
    return this.call(`locks/${encodeURIComponent(name)}`) as Promise<View>;
  }

  async break(name: string): Promise<void> {
    await this.call(`locks/${name}/break`, { any: true, reason: "test" });
  }

  async waitForQueue(name: string, length: number): Promise<void> {
    await eventually(async () => (await this.view(name)).queue_length === length);
  }

  async waitUntilFree(name: string): Promise<void> {
    await eventually(async () => (await this.view(name)).holders.length === 0);
  }

  /** Runs a module in which `locks` is a client. */
  spawn(t: TestContext, source: string, options: ClientOptions = {}) {
    const library = new URL("../src/index.js", import.meta.url);
    const module = `import { Tenure } from "${library}"; const locks = new Tenure(${JSON.stringify(options)}); ${source}`;
    return this.spawnNode(t, ["--input-type=module", "--eval", module]);
  }

  spawnNode(t: TestContext, flags: string[], variables: NodeJS.ProcessEnv = {}) {
    const child = spawn(process.execPath, flags, { env: { ...this.variables, ...variables } });
    t.after(() => child.kill("SIGKILL"));
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    const exit = Promise.all([once(child, "exit"), text(child.stderr)]).then(([[code], errors]) => ({ code, errors }));
    return { child, exit, readLine: async () => (await lines.next()).value as string | undefined };
  }
}

export interface Exchange {
  verb: string;
  body: Record<string, unknown>;
  request: http.IncomingMessage;
  response: http.ServerResponse;
  /** Sends the request to the server, and returns a function that passes the response on. */
  execute(): Promise<() => void>;
}

/** Passes requests on, in chunks, unless there is a fault for their last path segment. */
export class FaultProxy {
  url = "";
  connections = 0;
  readonly exchanges: Exchange[] = [];
  readonly faults: Record<string, ((exchange: Exchange) => unknown) | undefined> = {};

  private constructor(public server: Server) {}

  static async start(t: TestContext, server: Server): Promise<FaultProxy> {
    const proxy = new FaultProxy(server);
    const listener = http.createServer({ keepAliveTimeout: 0 }, (request, response) => {
      proxy.#handle(request, response).catch(() => response.destroy());
    });
    listener.on("connection", (socket) => {
      proxy.connections++;
      socket.unref().on("close", () => proxy.connections--);
    });
    proxy.url = await listen(listener.unref());
    t.after(() => {
      for (const verb in proxy.faults) proxy.faults[verb] = undefined;
    });
    return proxy;
  }

  sent(verb: string): Exchange[] {
    return this.exchanges.filter((exchange) => exchange.verb === verb);
  }

  /** The entries of all acquires. */
  get acquires(): Record<string, unknown>[] {
    return this.sent("acquire").flatMap(({ body }) => body.requests as Record<string, unknown>[]);
  }

  /** A fault for the next request only. */
  once(verb: string, fault: (exchange: Exchange) => unknown): void {
    this.faults[verb] = (exchange) => {
      this.faults[verb] = undefined;
      return fault(exchange);
    };
  }

  async #handle(request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    const body = await text(request);
    const path = String(request.url).replace(/^.*?\/v1\//, "/v1/");
    const execute = async () => {
      const { status, content } = await forward(this.server.url, path, body);
      return () => void response.writeHead(status).end(content);
    };
    const exchange = { verb: String(path.split("/").at(-1)), body: JSON.parse(body), request, response, execute };
    this.exchanges.push(exchange);
    const fault = this.faults[exchange.verb];
    await (fault ? fault(exchange) : (await execute())());
  }
}

/** A fault that responds with an error of Tenure. */
export function rejectWith(status: number, code: string, fields: object = {}): (exchange: Exchange) => unknown {
  return ({ response }) =>
    response.writeHead(status).end(JSON.stringify({ type: `urn:tenure:${code}`, code, ...fields }));
}

export async function listen(listener: Listener): Promise<string> {
  await once(listener.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
}

/** An address that refuses connections: the local end of a connection, so that no other test can get its port. */
export async function refusingUrl(t: TestContext, server: Server): Promise<string> {
  const socket = connect({ host: "127.0.0.1", port: Number(new URL(server.url).port), localAddress: "127.0.0.1" });
  t.after(() => socket.destroy());
  await once(socket, "connect");
  return `http://127.0.0.1:${socket.localPort}`;
}

export async function eventually<T>(probe: () => T | Promise<T>): Promise<NonNullable<T>> {
  const start = performance.now();
  const elapsedMs = () => performance.now() - start;
  // Ever more slowly, because the view of a long queue keeps the server from filling it.
  for (; elapsedMs() < WAIT_MAX_MS; await sleep(10 + elapsedMs() / 20)) {
    const result = await probe();
    if (result) return result;
  }
  assert.fail(`never true: ${probe}`);
}

export function aborted(signal: AbortSignal): Promise<unknown> {
  return eventually(() => signal.reason);
}

export function blockEventLoop(ms: number): void {
  // Real time: the subject is that no timer runs in this time.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

const root = mkdtempSync(join(tmpdir(), "tenure-"));
process.on("exit", () => rmSync(root, { recursive: true, force: true, maxRetries: 3 }));

export function makeDirectory(): string {
  return mkdtempSync(join(root, "d"));
}

async function forward(url: string, path: string, body: string | undefined) {
  const headers = { authorization: `Bearer ${KEY}`, "content-type": "application/json" };
  const request = http.request(url, { path, headers, method: body ? "POST" : "GET" });
  request.on("socket", (socket) => /\/(acquire|wait)$/.test(path) && socket.unref());
  const [response] = (await once(request.end(body), "response")) as [http.IncomingMessage];
  return { status: Number(response.statusCode), content: await text(response) };
}
