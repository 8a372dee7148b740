import assert from "node:assert/strict";
import { test } from "node:test";
import { throttled } from "../page/throttle.js";

for (const { name, tookMs, bytes, dueMs } of [
  { name: "a slow read is repeated after ten times its duration", tookMs: 500, bytes: 10, dueMs: 5000 },
  { name: "a large read is repeated after a second for each 50 kB", tookMs: 1, bytes: 200_000, dueMs: 4000 },
]) {
  test(name, async (t) => {
    let [now, count] = [0, 0];
    t.mock.method(performance, "now", () => now);
    const read = async () => {
      now += tookMs;
      count++;
      return "x".repeat(bytes);
    };
    await throttled(name, read);
    now += dueMs - 1;
    await throttled(name, read);
    assert.equal(count, 1);
    now += 2;
    await throttled(name, read);
    assert.equal(count, 2);
  });
}
