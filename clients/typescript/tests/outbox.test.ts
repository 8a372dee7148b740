import assert from "node:assert/strict";
import { test } from "node:test";
import { sendDelayMs } from "../src/outbox.js";

test("only a fifth request waits, until the latest is 5 ms old", () => {
  assert.deepEqual([sendDelayMs(0, 0), sendDelayMs(3, 0), sendDelayMs(4, 1), sendDelayMs(9, 6)], [0, 0, 4, 0]);
});
