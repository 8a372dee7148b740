import assert from "node:assert/strict";
import { hostname } from "node:os";
import { type TestContext, test } from "node:test";
import { ClientClosedError, type Grant } from "../src/index.js";
import { aborted, type Exchange, eventually, FaultProxy, rejectWith, Server } from "./fixture.js";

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

test("interval uses the session of the client if it gets no other", async (t) => {
  const { key } = (await server.call("keys", { name: "one", roles: ["lock"], sessions: 1 })) as { key: string };
  const locks = server.client(t, { apiKey: key });
  const other = await locks.lock("beside");
  assert.ok((await locks.once("limited", HOUR, () => {})).ran);
  await locks.once("limited", HOUR, never);
  assert.equal((await lastRun("limited")).outcome, "finished");
  await assert.rejects(locks.once("refused", LEAP_DAY, never), { code: "limit" });
  for (const options of [{ retries: 1 }, { sessionTtl: HOUR }, { lockDelay: 1000 }])
    await assert.rejects(locks.once("refused", HOUR, options, never), { code: "limit" });
  await other.release();
});

test("at the limit of sessions, an interval is a lock with a delay, whose failure is recorded", async (t) => {
  const { proxy, locks } = await connect(t);
  await locks.withLock("opening", () => {});
  proxy.faults.sessions = rejectWith(429, "limit", { limit: "sessions" });
  proxy.once("renew", rejectWith(401, "unauthenticated"));
  await assert.rejects(
    locks.once("delayed", HOUR, () => Promise.reject(new RangeError())),
    RangeError,
  );
  assert.deepEqual([proxy.acquires.at(-1)?.at_least, (await lastRun("delayed")).outcome], [3240, "failed"]);
  await locks.once("delayed", HOUR, never);
});

test("wrong schedule is rejected by name", async (t) => {
  const locks = server.client(t);
  await assert.rejects(locks.once("wrong", "61 * * * *", never), /TypeError.*schedule/);
  await assert.rejects(locks.once("wrong", LEAP_DAY, { timeZone: "Mars/Base" }, never), /TypeError.*Mars/);
  await assert.rejects(locks.once("wrong", 1e15, never), /TypeError.*every/);
  await assert.rejects(locks.once("wrong", HOUR, { retries: 11 }, never), /TypeError.*retries/);
  await assert.rejects(locks.once("wrong", HOUR, { startWait: -1 }, never), /TypeError.*startWait/);
  for (const overdueAfter of [0, 367 * 24 * HOUR])
    await assert.rejects(locks.once("wrong", HOUR, { overdueAfter }, never), /TypeError.*overdue/);
});

test("start and finish are repeated, and the error is recorded", async (t) => {
  const { proxy, locks } = await connect(t);
  proxy.once("start", ({ execute, response }) => execute().then(() => response.destroy()));
  proxy.once("finish", rejectWith(503, "unavailable"));
  await assert.rejects(
    locks.once("repeated", HOUR, () => Promise.reject(new RangeError("secret"))),
    RangeError,
  );
  const { outcome, detail } = await lastRun("repeated");
  assert.deepEqual([outcome, detail], ["failed", "RangeError"]);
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

test("start waits longer than its TTL and the connect timeout", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url, connectTimeout: 3000, grace: 0 });
  const blocker = await server.client(t).lock("late");
  const run = locks.once("late", LEAP_DAY, { sessionTtl: 3000 }, ({ isValid }) => isValid);
  await eventually(() => proxy.sent("keepalive").length >= 4);
  await server.waitForQueue("late", 1);
  await blocker.release();
  assert.deepEqual([await run, proxy.sent("sessions").length], [{ ran: true, value: true }, 1]);
  assert.ok(proxy.sent("start").length < proxy.sent("keepalive").length);
});

test("waiting start keeps its place if a response is lost", async (t) => {
  const { proxy, locks } = await connect(t);
  const blocker = await server.client(t).lock("placed");
  let starts = 0;
  proxy.faults.start = async ({ execute, response }) => {
    const respond = await execute();
    if (++starts === 1) await server.client(t).once("placed", LEAP_DAY, never);
    if (starts === 2) response.destroy();
    else respond();
  };
  const run = locks.once("placed", LEAP_DAY, ({ token }) => token);
  await eventually(() => starts && proxy.sent("start").length > 1);
  const later = server.client(t).withLock("placed", ({ token }) => token);
  await server.waitForQueue("placed", 2);
  await eventually(() => proxy.sent("start").length > 3);
  await blocker.release();
  const result = await run;
  assert.ok(result.ran && result.value < (await later));
  assert.deepEqual(
    locks.warnings.filter((warning) => warning.includes("may count")),
    [],
  );
});

test("waiting starts block no other call, and a signal frees their places", async (t) => {
  const { proxy, locks } = await connect(t);
  const names = Array.from({ length: 17 }, (_, index) => `many-${index}`);
  const blocker = await server.client(t).lock(names);
  const controller = new AbortController();
  const options = { timeZone: "UTC", signal: controller.signal };
  const runs = names.map((name) => assert.rejects(locks.once(name, LEAP_DAY, options, never), { name: "AbortError" }));
  const isHeldBack = ({ body, response }: Exchange) => body.continuation && !response.headersSent;
  await eventually(() => proxy.sent("start").filter(isHeldBack).length === names.length);
  assert.ok((await locks.once("beside", HOUR, () => {})).ran);
  controller.abort();
  await Promise.all(runs);
  for (const name of names) await server.waitForQueue(name, 0);
  await blocker.release();
  assert.ok((await locks.once("many-0", LEAP_DAY, { timeZone: "UTC" }, () => {})).ran);
  assert.deepEqual(locks.warnings, []);
});

test("start is skipped with a warning after startWait", async (t) => {
  const locks = server.client(t);
  await using _ = await server.client(t).lock("impatient");
  for (const startWait of [0, 200]) {
    await locks.once("impatient", LEAP_DAY, { startWait }, never);
    assert.match(locks.warnings.splice(0).join(), /impatient/);
    await server.waitForQueue("impatient", 0);
  }
});

test("new job takes the local zone, and an existing one keeps its own", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const source = `process.env.TZ = "Asia/Tokyo";
    const print = (grant) => console.log(grant.scheduledAt);
    await locks.once("local", "${LEAP_DAY}", { overdueAfter: ${HOUR} }, print);
    await locks.once("zoned", "${LEAP_DAY}", { timeZone: "Europe/Berlin" }, print);
    await locks.once("zoned", "${LEAP_DAY}", print);
    await locks.once("interval", ${HOUR}, () => {});`;
  const { exit, readLine } = server.spawn(t, source, { url: proxy.url });
  assert.match(String(await readLine()), /-02-28T15:00:00.000Z/);
  assert.match(String(await readLine()), /-02-28T23:00:00.000Z/);
  assert.match((await exit).errors, /Europe.Berlin/);
  const starts = proxy.sent("start").map(({ body }) => body);
  assert.deepEqual(
    starts.map(({ time_zone, utc_offsets }) => time_zone ?? utc_offsets),
    ["Asia/Tokyo", "Europe/Berlin", [32_400, 32_400], undefined],
  );
  assert.equal(starts[0]?.overdue_after, 3600);
});

test("local zone without a name is UTC, or is refused", async (t) => {
  const source = `for (process.env.TZ of ["JST-9", "GMT+3", ""]) {
    console.log(await locks.once("nameless", "${LEAP_DAY}", (grant) => grant.scheduledAt).then((run) => run.value, String));
  }`;
  const { readLine } = server.spawn(t, source);
  for (const expected of [/TypeError.*timeZone/, /TypeError.*timeZone/, /-02-29T00:00:00.000Z/])
    assert.match(String(await readLine()), expected);
});

test("ambiguous schedule is logged", async (t) => {
  const locks = server.client(t);
  await locks.once("quartz", "0 0 9 ? * 2-6", { timeZone: "UTC" }, () => {});
  assert.equal(locks.warnings.length, 1);
});

test("failure is stored only as its class, and logged at the next skip", async (t) => {
  const locks = server.client(t);
  class WebhookError extends Error {}
  const cases: [unknown, string][] = [
    [new WebhookError("https://hooks.invalid/secret", { cause: new Error("secret") }), "WebhookError"],
    [Object.assign(new Error(), { name: "secret" }), "Error"],
    [{ constructor: { name: "secret" }, toString: () => "secret" }, "Object"],
    [new (class {})(), "object"],
    [Object.create(null), "object"],
    ["secret", "String"],
    [undefined, "undefined"],
  ];
  for (const [index, [thrown, detail]] of cases.entries()) {
    await assert.rejects(locks.once(`thrown-${index}`, HOUR, () => Promise.reject(thrown)));
    assert.equal((await lastRun(`thrown-${index}`)).detail, detail);
  }
  await locks.once("thrown-0", HOUR, never);
  assert.match(locks.warnings.join(), /failed/);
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
