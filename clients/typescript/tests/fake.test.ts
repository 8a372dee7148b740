/** Each case runs with the fake and with a real server, also under a prefix. All must agree. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { FakeTenure, LockHeldError, LockLostError, type Locks } from "../src/index.js";
import { aborted, Server } from "./fixture.js";

const server = await Server.start();

type Operator = Record<"lose" | "recall", (name: string) => unknown>;

function testBoth(title: string, check: (locks: Locks, operator: Operator) => Promise<void>): void {
  const fake = new FakeTenure();
  const recall = (name: string) => server.call(`locks/${name}/recall`, { within: 600, reason: "test" });
  test(`fake: ${title}`, () => check(fake, fake));
  test(`server: ${title}`, (t) => check(server.client(t), { lose: (name) => server.break(name), recall }));
  test(`prefix: ${title}`, (t) =>
    check(server.client(t, { url: `${server.url}?prefix=staging/` }), {
      lose: (name) => server.break(`staging/${name}`),
      recall: (name) => recall(`staging/${name}`),
    }));
}

testBoth("several locks are taken together or not at all", async (locks) => {
  const blocker = await locks.lock("from");
  assert.deepEqual(await locks.tryWithLock(["to", "from"], () => 1), { ran: false });
  assert.deepEqual(await locks.tryWithLock("to", () => 1), { ran: true, value: 1 });
  const transfers = [
    ["to", "from"],
    ["from", "to", "to"],
  ].map((names) => locks.withLock(names, (grant) => grant));
  await assert.rejects(locks.lock("from", { wait: 0 }), LockHeldError);
  await blocker.release();
  for (const { name, token, tokens, waited } of await Promise.all(transfers)) {
    assert.deepEqual([Object.keys(tokens).sort(), tokens[name], waited > 0], [["from", "to"], token, true]);
  }
});

testBoth("loss of one of several locks stops nested work, and frees the others", async (locks, operator) => {
  const work = locks.withLock(["outer/1", "outer/2"], async () => {
    await using independent = await locks.lock("independent", { under: null });
    await locks.withLock("inner", async ({ signal }) => {
      await operator.lose("outer/2");
      await aborted(signal);
    });
    assert.equal(independent.signal.aborted, false);
  });
  await assert.rejects(work, { name: "LockLostError", reason: "broken" });
  await locks.lock("outer/1", { wait: 30_000 });
});

testBoth("recalled leader campaigns again, and others follow", async (locks, operator) => {
  const leaders = locks.leaders("chief");
  assert.equal((await leaders.next()).value, null);
  let next = leaders.next();
  let terms = 0;
  await locks.lead("chief", { note: "here" }, async (grant) => {
    while ((await next).value?.token !== grant.token) next = leaders.next();
    assert.equal((await locks.leader("chief"))?.note, "here");
    if (++terms === 2) return;
    await operator.recall("chief");
    await aborted(grant.signal);
  });
  assert.deepEqual([terms, await locks.leader("chief")], [2, null]);
  await locks.close();
  assert.ok((await leaders.next()).done);
});

testBoth("lock is never free while it is handed over, and is resumed once", async (locks) => {
  const grant = await locks.lock(["moved/1", "moved/2"]);
  const handle = await grant.handOver();
  await grant.release();
  assert.deepEqual([grant.isValid, await locks.tryLock("moved/2")], [false, null]);
  const resumed = await locks.resume(handle);
  assert.ok(resumed.token > grant.token);
  await assert.rejects(locks.resume(handle), LockLostError);
  await resumed.release();
  assert.deepEqual(await locks.holders("moved/2"), []);
});

testBoth("readers, permits and intervals limit the holders", async (locks) => {
  const take = async (name: string, options: object) => Boolean(await locks.tryLock(name, options));
  const readers = [{ shared: true }, { shared: true }, {}].map((options) => take("read", options));
  const weights = [2, 2, 1].map((weight) => take("pool", { permits: 3, weight }));
  assert.deepEqual(await Promise.all([...readers, ...weights]), [true, true, false, true, false, true]);
  for (const ran of [true, false]) assert.equal((await locks.once("job", 600_000, () => {})).ran, ran);
});

testBoth("lock in use keeps its kind and size", async (locks) => {
  const kinds = [
    [{}, { permits: 8 }],
    [{ shared: true }, { permits: 8 }],
    [{ permits: 1 }, { permits: 2 }],
    [{ permits: 2 }, {}],
  ];
  for (const [held, wanted] of kinds) {
    await using _ = await locks.lock("sized", held);
    await assert.rejects(locks.tryLock("sized", wanted), { code: "capacity_mismatch" });
  }
});

testBoth("job does not pass a waiter for several locks", async (locks) => {
  const blocker = await locks.lock("awaited/2");
  const waiter = locks.lock(["awaited/1", "awaited/2"]);
  assert.equal(await locks.tryLock("awaited/1"), null);
  assert.equal((await locks.once("awaited/1", 600_000, { startWait: 0 }, () => {})).ran, false);
  await blocker.release();
  await (await waiter).release();
});

testBoth("failed job is retried as often as allowed, and a rerun needs no period", async (locks) => {
  const fail = () => locks.once("retried", 600_000, { retries: 1 }, () => Promise.reject(new Error("failure")));
  await assert.rejects(fail(), /failure/);
  await assert.rejects(fail(), /failure/);
  assert.equal((await fail()).ran, false);
  assert.ok((await locks.once("retried", 600_000, { rerun: true }, () => {})).ran);
  assert.ok(await locks.tryLock("retried"));
  for (const ran of [true, false]) assert.equal((await locks.once("leap", "0 0 29 2 *", () => {})).ran, ran);
});

testBoth("one due start waits, up to its limit", async (locks) => {
  const once = (startWait: number) => locks.once("queued", "0 0 29 2 *", { startWait }, () => {});
  const blocker = await locks.lock("queued");
  for (const startWait of [0, 50]) assert.equal((await once(startWait)).ran, false);
  const runs = [once(Infinity), once(Infinity)];
  assert.equal((await Promise.race(runs)).ran, false);
  await blocker.release();
  assert.deepEqual((await Promise.all(runs)).map(({ ran }) => ran).sort(), [false, true]);
});

testBoth("runs of a period have one scheduled time, and those of an interval have none", async (locks) => {
  const once = (name: string, schedule: string | number) =>
    locks.once(name, schedule, { rerun: true }, ({ scheduledAt }) => scheduledAt);
  const first = await once("dated", "0 0 29 2 *");
  assert.ok(first.ran && first.value instanceof Date);
  assert.deepEqual(await once("dated", "0 0 29 2 *"), first);
  assert.deepEqual(await once("undated", 600_000), { ran: true, value: undefined });
});

testBoth("each kind of grant tells how long its call has waited", async (locks) => {
  const calledAt = performance.now();
  const grants = [await locks.resume(await (await locks.lock("timed/lock")).handOver())];
  await locks.once("timed/job", 600_000, (grant) => grants.push(grant));
  await locks.lead("timed/leader", (grant) => grants.push(grant));
  const areInRange = grants.map(({ waited }) => waited > 0 && waited < performance.now() - calledAt);
  assert.deepEqual(areInRange, [true, true, true]);
});
