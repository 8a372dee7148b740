/** Prints the grants a second of one busy lock, alone and beside idle waiters of the same client. */

import { Tenure } from "../build/src/index.js";

const ROUNDS = 5;
const CALLERS = 4;
const TURNS = 100;
const IDLE_WAITERS = 1000;

async function measureRate(locks) {
  const start = performance.now();
  const takeTurns = async () => {
    for (let turn = 0; turn < TURNS; turn++) await locks.withLock("benchmark/typescript/busy", () => {});
  };
  await Promise.all(Array.from({ length: CALLERS }, takeTurns));
  return (CALLERS * TURNS * 1000) / (performance.now() - start);
}

const [alone, crowded] = [new Tenure(), new Tenure()];
const idle = "benchmark/typescript/idle";
const blocker = await alone.lock(idle);
const waiters = Promise.allSettled(Array.from({ length: IDLE_WAITERS }, () => crowded.lock(idle)));
// It is sent after the waiters.
await crowded.tryLock(idle);
// One round for the compiler.
await measureRate(alone);
const rates = [[], []];
for (let round = 0; round < ROUNDS; round++) {
  for (const [index, locks] of [alone, crowded].entries()) rates[index].push(await measureRate(locks));
}
await Promise.all([crowded.close(), waiters]);
await blocker.release();
await alone.close();

const [first, second] = rates.map((rounds) => Math.round(rounds.sort((a, b) => a - b)[Math.floor(ROUNDS / 2)]));
console.log(`busy lock: ${first} grants a second alone, ${second} beside ${IDLE_WAITERS} idle waiters`);
