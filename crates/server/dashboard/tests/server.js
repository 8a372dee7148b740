// Runs the program that `TENURE_BIN` names, and acts as its clients.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";

/** @typedef {{ after(cleanup: () => unknown): void }} Scope A test, or anything else that cleans up at its end. */

export const KEY = "key-of-the-dashboard-tests";
export const WAIT_MS_MAX = 60_000;

/** Repeats a check until it passes. @template T @param {() => T | Promise<T>} check */
export async function eventually(check) {
  const deadline = Date.now() + WAIT_MS_MAX;
  while (Date.now() < deadline) {
    try {
      return await check();
    } catch {
      await delay(50);
    }
  }
  return check();
}

/** @param {Scope} scope */
export function temporaryDirectory(scope) {
  const directory = mkdtempSync(join(tmpdir(), "tenure-dashboard-"));
  scope.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

/**
 * A free port on a random loopback address. Outgoing connections use 127.0.0.1, so they do not take the port while a
 * server restarts.
 */
export async function freeAddress() {
  const host = [127, ...[0, 0, 0].map(() => 1 + Math.floor(Math.random() * 254))].join(".");
  const listener = createServer().listen(0, host);
  await once(listener, "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (listener.address());
  await once(listener.close(), "close");
  return `${host}:${port}`;
}

/** @param {Scope} scope @param {string[]} flags of `tenure serve` */
export async function startServer(scope, ...flags) {
  const server = new Server(scope, await freeAddress(), flags);
  await server.start();
  return server;
}

/** Three nodes, in the order of their IDs. @param {Scope} scope */
export async function startCluster(scope) {
  const addresses = await Promise.all([1, 2, 3].map(freeAddress));
  const peers = addresses.map((address, index) => `${index + 1}=${address}`).join(",");
  const nodes = await Promise.all(
    addresses.map((address, index) =>
      startServer(scope, "--node-id", `${index + 1}`, "--peer-listen", address, "--peers", peers),
    ),
  );
  for (const node of nodes) await eventually(() => node.request("GET", "/v1/stats"));
  return nodes;
}

export class Server {
  /** What the program has printed. */
  output = "";
  /** @type {import("node:child_process").ChildProcess | undefined} */
  #process;
  #arguments;
  #directory;

  /** @param {Scope} scope @param {string} address @param {string[]} flags */
  constructor(scope, address, flags) {
    scope.after(() => this.kill());
    this.url = `${flags.includes("--tls-cert") ? "https" : "http"}://${address}`;
    this.#arguments = ["serve", "--listen", address, ...flags];
    this.#directory = temporaryDirectory(scope);
  }

  async start() {
    assert(process.env.TENURE_BIN, "set TENURE_BIN, or run `cargo xtask dashboard`");
    const peerSecret = this.#arguments.includes("--peers") ? KEY.repeat(2) : undefined;
    // An empty configuration, instead of that of an installed service.
    const env = {
      TENURE_CONFIG: "/dev/null",
      TENURE_DATA: "data",
      TENURE_API_KEY: KEY,
      TENURE_PEER_SECRET: peerSecret,
    };
    this.output = "";
    this.#process = spawn(process.env.TENURE_BIN, this.#arguments, { cwd: this.#directory, env });
    for (const stream of [this.#process.stdout, this.#process.stderr]) {
      stream?.on("data", (text) => {
        this.output += text;
      });
    }
    await eventually(() => assert.match(this.output, / serving at /));
  }

  async kill() {
    if (this.#process?.kill("SIGKILL")) await once(this.#process, "exit");
  }

  deleteData() {
    rmSync(join(this.#directory, "data"), { recursive: true });
  }

  /** @param {string} method @param {string} path @param {object} [body] @param {Record<string, string>} [conditions] */
  async request(method, path, body, conditions) {
    const headers = { Authorization: `Bearer ${KEY}`, "Content-Type": "application/json", ...conditions };
    const response = await fetch(this.url + path, { method, headers, body: JSON.stringify(body) });
    const text = await response.text();
    assert(response.ok, `${method} ${path}: ${text}`);
    return JSON.parse(text);
  }

  /** @param {string} name @returns {Promise<import("../page/types.js").Lock>} */
  read(name) {
    return this.request("GET", `/v1/locks/${encodeURIComponent(name)}`);
  }

  /** @param {string} name @param {object} fields @returns {Promise<{ lease: string, token: number }>} */
  acquire(name, fields = {}) {
    const ttl = "session" in fields ? undefined : 600;
    return this.request("POST", `/v1/locks/${encodeURIComponent(name)}/acquire`, { ttl, ...fields });
  }

  /** Acquires `bulk/00000` and so on. @param {number} count a multiple of 250 @param {object} fields */
  async acquireMany(count, fields = { ttl: 600 }, suffix = "") {
    for (let first = 0; first < count; first += 250) {
      const locks = Array.from({ length: 250 }, (_, index) => ({
        name: `bulk/${String(first + index).padStart(5, "0")}${suffix}`,
      }));
      await this.request("POST", "/v1/acquire", { locks, ...fields });
    }
  }

  /** Returns when the request is in the queue. @param {string} name @param {object} fields */
  async enqueue(name, fields = {}) {
    const { queue_length } = await this.read(name);
    const granted = this.acquire(name, { wait: 600, hold: 600, ...fields });
    // Most requests still wait when the server is killed.
    granted.catch(() => {});
    await eventually(async () => assert.equal((await this.read(name)).queue_length, queue_length + 1));
    return { granted };
  }

  /** @param {{ lease: string }} grant */
  release({ lease }) {
    return this.request("POST", "/v1/release", { lease });
  }

  /** Returns the fields for requests in the session. @param {string} note */
  async openSession(note) {
    const { session } = await this.request("POST", "/v1/sessions", { ttl: 600, note });
    return { session, note };
  }

  /** @param {string} table @param {string} key @param {object} value */
  createRow(table, key, value) {
    return this.request("PUT", `/v1/tables/${table}/rows/${encodeURIComponent(key)}`, value, { "If-None-Match": "*" });
  }

  /** A consumer that has processed all changes so far. @param {string} name */
  async createConsumer(name) {
    const { cursor } = await this.request("GET", "/v1/locks?limit=1");
    await this.request("PUT", `/v1/consumers/${encodeURIComponent(name)}`, { cursor }, { "If-None-Match": "*" });
  }

  /** Returns the secret. @param {string} name @param {object} fields @returns {Promise<string>} */
  async createKey(name, fields) {
    return (await this.request("POST", "/v1/keys", { name, ...fields })).key;
  }
}
