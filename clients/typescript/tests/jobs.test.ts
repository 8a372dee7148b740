import assert from "node:assert/strict";
import { hostname } from "node:os";
import { type TestContext, test } from "node:test";
import { ClientClosedError, type Grant } from "../src/index.js";
import { aborted, type Exchange, eventually, FaultProxy, Server } from "./fixture.js";

const server = await Server.start();
const HOUR = 3_600_000;
const LEAP_DAY = "0 0 29 2 *";
const never = () => assert.fail("the block has run");

async function connect(t: TestContext) {
  const proxy = await FaultProxy.start(t, server);
  return { proxy, locks: server.client(t, { url: proxy.url, connectTimeout: 60_000 }) };
}

async function lastRun(name: string): Promise<Record<string, string>> {
  return ((await server.call(`jobs/${name}`)) as { runs: Record<string, string>[] }).runs[0] ?? {};
}

function rejectWith(status: number, code: string) {
  return ({ response }: Exchange) =>
    response.writeHead(status).end(JSON.stringify({ type: `urn:tenure:${code}`, code }));
}

test("each start has a session of its own, which ends after a run and after a skip", async (t) => {
  const { proxy, locks } = await connect(t);
  assert.ok((await locks.once("own", LEAP_DAY, { timeZone: "Europe/Berlin", hungAfter: HOUR }, () => {})).ran);
  await locks.once("own", LEAP_DAY, { timeZone: "Europe/Berlin", sessionTtl: 90_000 }, never);
  await locks.once("own", HOUR, { sessionTtl: 1000, lockDelay: 60_000 }, () => {});
  await eventually(() => proxy.sent("end").length >= 3);
  assert.deepEqual(
    proxy.sent("sessions").map(({ body }) => body.ttl),
    [600, 90, 127.5],
  );
  assert.deepEqual([proxy.sent("start")[0]?.body.hung_after, proxy.sent("release")], [3600, []]);
  assert.equal((await lastRun("own")).host, hostname());
  assert.match(locks.warnings.join(), /Europe\/Berlin/);
});

test("wrong schedule is rejected by name", async (t) => {
  const locks = server.client(t);
  await assert.rejects(locks.once("wrong", "61 * * * *", never), /TypeError.*schedule/);
  await assert.rejects(locks.once("wrong", LEAP_DAY, { timeZone: "Mars/Base" }, never), /TypeError.*Mars/);
  await assert.rejects(locks.once("wrong", HOUR, { retries: 11 }, never), /TypeError.*retries/);
});

test("start and finish are repeated, and the error is recorded", async (t) => {
  const { proxy, locks } = await connect(t);
  proxy.once("start", ({ execute, response }) => execute().then(() => response.destroy()));
  proxy.once("finish", rejectWith(503, "unavailable"));
  await assert.rejects(
    locks.once("repeated", HOUR, () => Promise.reject(new RangeError("\ud800\n".repeat(999)))),
    RangeError,
  );
  const { outcome, detail } = await lastRun("repeated");
  assert.match(`${outcome} ${detail}`, /^failed RangeError: /);
});

test("cancelled start leaves the job due", async (t) => {
  const { proxy, locks } = await connect(t);
  const controller = new AbortController();
  proxy.once("start", ({ execute }) => execute().then(() => controller.abort()));
  await assert.rejects(locks.once("undone", HOUR, { signal: controller.signal }, never), { name: "AbortError" });
  await eventually(() => proxy.sent("end").length);
  assert.ok((await locks.once("undone", HOUR, () => {})).ran);
});

test("due start waits for the lock, also in a new session, until close", async (t) => {
  const { proxy, locks } = await connect(t);
  const rival = server.client(t);
  const [blocker] = await Promise.all([rival.lock("awaited"), rival.lock("kept")]);
  const closed = assert.rejects(locks.once("kept", LEAP_DAY, never), ClientClosedError);
  await eventually(() => proxy.sent("start").length);
  proxy.once("start", rejectWith(410, "session_ended"));
  const run = locks.once("awaited", LEAP_DAY, () => {});
  await eventually(() =>
    proxy.sent("start").some(({ body, request }) => body.continuation && request.url?.includes("awaited")),
  );
  await blocker.release();
  assert.ok((await run).ran);
  await Promise.all([locks.close(), closed]);
});

test("block can release its grant, or hand it over", async (t) => {
  const locks = server.client(t);
  await locks.once("released", HOUR, (grant) => grant.release());
  assert.equal((await lastRun("released")).outcome, "finished");
  const run = await locks.once("handed", HOUR, (grant) => grant.handOver());
  await locks.close();
  assert.ok(run.ran);
  await (await server.client(t).resume(run.value)).release();
});

test("loss of a run reaches inner locks, and is reported even without a notice", async (t) => {
  const { proxy, locks } = await connect(t);
  const inner = ({ signal }: Grant) => server.break("outer").then(() => aborted(signal));
  await assert.rejects(
    locks.once("outer", HOUR, () => locks.withLock("inner", inner)),
    { reason: "broken" },
  );
  proxy.faults.wait = () => {};
  await assert.rejects(
    locks.once("unnoticed", HOUR, () => server.break("unnoticed")),
    { reason: "broken" },
  );
  assert.match(locks.warnings.join(), /unnoticed may not be recorded as finished/);
});

test("atMost records a run as stopped, even if the event loop is blocked", async (t) => {
  const block = 'console.log("begun"); Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);';
  await server
    .spawn(t, `await locks.once("hanging", ${HOUR}, { atMost: 2000 }, () => { ${block} });`, { grace: 0 })
    .readLine();
  await server.waitUntilFree("hanging");
  assert.equal((await lastRun("hanging")).outcome, "stopped");
});

for (const [verb, status] of [
  ["plan", 404],
  ["start", 501],
] as const) {
  test(`after ${status} at the ${verb}, an interval is a lock with a delay`, async (t) => {
    const { proxy, locks } = await connect(t);
    const name = `older-${verb}`;
    proxy.faults[verb] = rejectWith(status, "not_supported");
    proxy.once("renew", rejectWith(401, "unauthenticated"));
    await assert.rejects(
      locks.once(name, HOUR, () => Promise.reject(new RangeError())),
      RangeError,
    );
    assert.deepEqual([proxy.acquires[0]?.at_least, (await lastRun(name)).outcome], [3240, "failed"]);
    await locks.once(name, HOUR, never);
    await assert.rejects(locks.once(name, LEAP_DAY, never), /format version 6/);
    await assert.rejects(locks.once(name, HOUR, { rerun: true }, never), /format version 6/);
  });
}
