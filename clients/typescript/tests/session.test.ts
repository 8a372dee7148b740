import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { now } from "../src/clock.js";
import { Servers } from "../src/servers.js";
import { Session } from "../src/session.js";
import { readSettings } from "../src/settings.js";
import { inForeground } from "../src/waiting.js";

test("renewal that was received in time but is applied late wakes the requests", async (t) => {
  let timeMs = 0;
  t.mock.method(performance, "now", () => timeMs);
  t.mock.method(Date, "now", () => timeMs);
  const settings = readSettings({ apiKey: "unused", renewInThread: false, grace: 0 }, {});
  const servers = new Servers(settings.access, settings.warn);
  const sent = new Promise<(outcome: object) => void>((resolve) =>
    t.mock.method(servers, "send", () => new Promise(resolve)),
  );
  const opened = { id: "1", session: "s", ttl: 15, valid_for: 15, cursor: "0" };
  const session = new Session(servers, settings, opened, now() - 10_000);
  t.after(() => session.abandon());
  const wake = t.mock.method(session, "wakeRequests");
  const respond = await inForeground(sent);
  timeMs = 5001;
  assert.equal(session.check(), false);
  // A report of the renewal thread has such an earlier time.
  timeMs = 4999;
  respond({ kind: "done", body: { valid_for: 15 } });
  await setImmediate();
  assert.equal(wake.mock.callCount(), 1);
});
