import assert from "node:assert/strict";
import { test } from "node:test";
import { batchLocksMax, sendDelayMs } from "../src/outbox.js";

test("only a fifth request waits, until the latest is 5 ms old", () => {
  assert.deepEqual([sendDelayMs(0, 0), sendDelayMs(3, 0), sendDelayMs(4, 1), sendDelayMs(9, 6)], [0, 0, 4, 0]);
});

test("many callers are split only if the rest need not wait", () => {
  const sizes = [batchLocksMax(0, 10), batchLocksMax(2, 64), batchLocksMax(3, 64), batchLocksMax(0, 9000)];
  assert.deepEqual(sizes, [24, 32, 256, 256]);
});
