/** Takes locks with this client or with redis-semaphore: see "The benchmark" in `docs/design/clients.md`. */

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";
import { Tenure } from "../build/package/index.js";

/**
 * @typedef {{ lock(name: string): Promise<{ release(): Promise<void> }>, close(): Promise<unknown> }} Client
 * @typedef {Record<"clients" | "workers" | "locks" | "work_ms" | "seconds", number> & { prefix: string }} Turn
 */

/** @type {(library: string, url: string) => Client} */
function connect(library, url) {
  if (library === "tenure") return new Tenure({ url });
  if (library !== "redis") throw new Error("BENCH_LIBRARY must be tenure or redis");
  const redis = new Redis(url);
  return {
    async lock(name) {
      const mutex = new Mutex(redis, name, { acquireTimeout: Infinity });
      await mutex.acquire();
      return mutex;
    },
    close: () => redis.quit(),
  };
}

/**
 * Returns the wait of each cycle. The last cycle ends after the turn.
 * @type {(client: Client, turn: Turn, worker: number, endAt: number) => Promise<number[]>}
 */
async function work(client, { prefix, locks, work_ms }, worker, endAt) {
  const waitsMs = [];
  do {
    const name = prefix + (locks > 0 ? Math.floor(Math.random() * locks) : `${worker}-${waitsMs.length}`);
    const calledAt = performance.now();
    const grant = await client.lock(name);
    waitsMs.push(performance.now() - calledAt);
    if (work_ms > 0) await sleep(work_ms);
    await grant.release();
  } while (performance.now() < endAt);
  return waitsMs;
}

/** @type {(clients: Client[], turn: Turn) => Promise<object>} */
async function measure(clients, turn) {
  const before = process.cpuUsage();
  const endAt = performance.now() + turn.seconds * 1000;
  const results = await Promise.all(
    Array.from({ length: turn.workers }, (_, worker) => work(clients[worker % turn.clients], turn, worker, endAt)),
  );
  const { user, system } = process.cpuUsage(before);
  const waitsMs = results.flat().sort((a, b) => a - b);
  return {
    cycles_per_second: (waitsMs.length - turn.workers) / turn.seconds,
    wait_p99_ms: waitsMs[Math.ceil(0.99 * waitsMs.length) - 1],
    cpu_us: (user + system) / waitsMs.length,
  };
}

const clients = [];
for await (const line of createInterface({ input: process.stdin })) {
  const turn = JSON.parse(line);
  while (clients.length < turn.clients) clients.push(connect(process.env.BENCH_LIBRARY, process.env.BENCH_URL));
  console.log(JSON.stringify(await measure(clients, turn)));
}
await Promise.all(clients.map((client) => client.close()));
