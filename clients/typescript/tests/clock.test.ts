import assert from "node:assert/strict";
import { test } from "node:test";
import { now } from "../src/clock.js";

test("pause between the readings of the two clocks counts once", (t) => {
  let timeMs = performance.now();
  let pauseMs = 0;
  t.mock.method(performance, "now", () => timeMs);
  t.mock.method(Date, "now", () => {
    timeMs += pauseMs;
    pauseMs = 0;
    return timeMs;
  });
  const start = now();
  pauseMs = 5000;
  now();
  assert.equal(Math.round(now() - start), 5000);
});
