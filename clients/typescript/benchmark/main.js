/** Prints the processor time of one acquire and release, beside that of node-redlock, as a row of a table. */

import { readFileSync } from "node:fs";
import { Redis } from "ioredis";
import Redlock from "redlock";
import { Tenure } from "../build/src/index.js";

const ROUNDS = 5;
const CYCLES = 5000;

const locks = new Tenure();
const redis = new Redis(process.env.REDIS_URL);
const redlock = new Redlock([redis]);
const cycles = [
  async () => (await locks.lock("benchmark/typescript")).release(),
  async () => (await redlock.acquire(["benchmark/typescript"], 15_000)).release(),
];

async function measureMicroseconds(cycle) {
  const before = process.cpuUsage();
  for (let count = 0; count < CYCLES; count++) await cycle();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / CYCLES;
}

// Two rounds for the compiler.
for (const cycle of [...cycles, ...cycles]) await measureMicroseconds(cycle);
const times = cycles.map(() => []);
for (let round = 0; round < ROUNDS; round++) {
  for (const [index, cycle] of cycles.entries()) times[index].push(await measureMicroseconds(cycle));
}
await Promise.all([locks.close(), redis.quit()]);

const [own, peer] = times.map((rounds) => rounds.sort((a, b) => a - b)[Math.floor(ROUNDS / 2)]);
const { dependencies } = JSON.parse(readFileSync(new URL("package.json", import.meta.url), "utf8"));
const figures = [`${own.toFixed(0)} µs`, `${peer.toFixed(0)} µs`, (own / peer).toFixed(2)];
console.log(`| TypeScript | node-redlock ${dependencies.redlock} | ${figures.join(" | ")} |`);
