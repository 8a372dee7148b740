/** Requests that can never succeed are repeated with pauses, and their error names the cause. */

import assert from "node:assert/strict";
import http from "node:http";
import { test } from "node:test";
import type { Locks } from "../src/index.js";
import { Servers } from "../src/servers.js";
import { readSettings } from "../src/settings.js";
import { calls as wireCalls } from "../src/wire.js";
import { type Exchange, FaultProxy, listen, refusingUrl, Server } from "./fixture.js";

const server = await Server.start();
const REQUESTS_MAX = 20;
const calls = {
  acquire: (locks: Locks) => locks.tryLock("a"),
  start: (locks: Locks) => locks.once("a", 600_000, () => {}),
  hand_over: (locks: Locks) => locks.resume('{"name":"a","tokens":{},"lease":"lease"}'),
};

function rejectWith(status: number, code: string, fields: object) {
  return ({ response }: Exchange) =>
    response.writeHead(status).end(JSON.stringify({ type: `urn:tenure:${code}`, code, ...fields }));
}

for (const [verb, call] of Object.entries(calls)) {
  test(`${verb} ends and names the cause if the server knows none of its sessions`, async (t) => {
    const proxy = await FaultProxy.start(t, server);
    const locks = server.client(t, { url: proxy.url, connectTimeout: 2000 });
    await locks.withLock("before", () => {});
    proxy.faults[verb] = rejectWith(410, "session_ended", { reason: "unknown" });
    await assert.rejects(call(locks), /do not share their data/);
    assert.ok(proxy.sent("sessions").length <= REQUESTS_MAX);
    assert.equal(locks.warnings.filter((line) => line.includes("do not share their data")).length, 1);
  });
}

test("retry_after of 0 still causes a pause", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  proxy.faults.sessions = rejectWith(429, "limit", { limit: "requests_per_second", retry_after: 0 });
  await assert.rejects(server.client(t, { url: proxy.url, connectTimeout: 1000 }).tryLock("a"));
  assert.ok(proxy.exchanges.length <= REQUESTS_MAX);
});

test("leaders pauses after a view that has failed", async (t) => {
  const headers = t.mock.fn(() => assert.fail("no token"));
  const locks = server.client(t, { headers, connectTimeout: 1 });
  await locks.leaders("a", { signal: AbortSignal.timeout(1000) }).next();
  assert.ok(headers.mock.callCount() <= REQUESTS_MAX);
});

test("answer is reported until its server refuses connections", async (t) => {
  const problem = '{"type":"urn:tenure:unavailable","code":"unavailable","detail":"no majority"}';
  const live = http.createServer((_, response) => response.writeHead(503).end(problem)).unref();
  const url = [await listen(live), await refusingUrl(t, server), await refusingUrl(t, server)].join();
  const servers = new Servers(readSettings({ url }, {}).access, () => {});
  for (const expected of [/no majority/, /ECONNREFUSED/]) {
    for (let attempts = 0; attempts < 3; attempts++) {
      const outcome = await servers.send(wireCalls.open(10, ""));
      assert.ok(outcome.kind === "failed" && !outcome.mayBeExecuted);
      assert.match(outcome.error.message, expected);
      assert.match(servers.causeOfTimeout.message, expected);
    }
    live.close();
  }
});
