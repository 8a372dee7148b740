import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { ClientClosedError, DeadlockError, type Grant, LockHeldError, LockLostError } from "../src/index.js";
import { aborted, eventually, FaultProxy, KEY, PROGRAM, run, Server } from "./fixture.js";

const server = await Server.start();

test("block returns its value, and tokens rise", async (t) => {
  const locks = server.client(t);
  const first = await locks.withLock("rise", ({ token }) => token);
  assert.ok((await locks.withLock("rise", { wait: 0 }, async ({ token }) => token)) > first);
});

test("uncontended lock costs one request each way, on one connection", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  await server.client(t, { url: proxy.url, sessionTtl: 600_000 }).withLock("cheap", () => {});
  assert.equal(proxy.exchanges.map(({ verb }) => verb).join(), "sessions,acquire,release");
  assert.equal(proxy.connections, 1);
});

test("await using releases, and a second release is harmless", async (t) => {
  const locks = server.client(t);
  let kept: Grant;
  {
    await using grant = await locks.lock("using");
    kept = grant;
    assert.equal(await locks.tryLock("using"), null);
  }
  assert.deepEqual([kept.isValid, kept.signal.reason.code], [false, "released"]);
  const next = await locks.lock("using", { wait: 0 });
  await kept.release();
  assert.equal((await server.view("using")).holders[0]?.token, next.token);
});

test("error of a block is passed on, and the lock is free", async (t) => {
  const error = new Error("own");
  const failing = server.client(t).withLock("throws", () => {
    throw error;
  });
  await assert.rejects(failing, (thrown) => thrown === error);
  assert.deepEqual((await server.view("throws")).holders, []);
});

// node-redlock, issue 288.
test("held lock has an error of its own, which names the holder", async (t) => {
  const { token } = await server.client(t).lock("held");
  for (const wait of [0, 50]) {
    const error = await server
      .client(t)
      .lock("held", { wait })
      .catch((error) => error);
    assert.ok(error instanceof LockHeldError);
    assert.equal(error.name, "LockHeldError");
    assert.equal(error.holders[0]?.token, token);
    assert.match(String(error.holders[0]?.note), new RegExp(`^\\S+@\\S+:${process.pid} locks.test.js$`));
  }
});

test("names are text", async (t) => {
  const locks = server.client(t);
  const names = ["b", "a/../b", "../b", "x/acquire", "x", "a b", "a%20b", "größe/🔒", '"?#\\', "é".repeat(256)];
  for (const name of names) {
    const { token } = await locks.lock(name, { wait: 0, note: name });
    const [holder] = (await server.view(name)).holders;
    assert.deepEqual([holder?.token, holder?.note], [token, name]);
  }
  await assert.rejects(locks.lock("größe/🔒", { wait: 0 }), /größe\/🔒/);
});

test("wrong argument is named, and nothing is sent", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  for (const name of ["", ".", "..", "a\nb", "\ud800", "é".repeat(257), 42, undefined]) {
    await assert.rejects(locks.lock(name as string), /^TypeError: name /);
  }
  const wrong = { wait: [-1, NaN, "5", null], atLeast: [Infinity], permits: [0, 1.5], weight: [2], note: [1, "\n"] };
  for (const [option, values] of Object.entries({ ...wrong, shared: [1], signal: [{}], timeout: [5] })) {
    for (const value of values) {
      await assert.rejects(locks.lock("a", { [option]: value }), new RegExp(`^TypeError: ${option} `));
    }
  }
  await assert.rejects(locks.lock("a", 5000 as never), /options/);
  await assert.rejects(locks.withLock("a", {} as never), /block/);
  await assert.rejects(locks.once("a", 0, String), /every/);
  await assert.rejects(locks.lead("", String), /name/);
  assert.deepEqual(proxy.exchanges, []);
});

test("shared holders exclude a writer, and weights fill a semaphore", async (t) => {
  const locks = server.client(t);
  for (const _ of [1, 2]) await locks.lock("catalog", { shared: true, wait: 0 });
  assert.equal(await locks.tryLock("catalog"), null);
  assert.ok(await locks.tryLock("render", { permits: 3, weight: 2 }));
  assert.equal(await locks.tryLock("render", { permits: 3, weight: 2 }), null);
  assert.ok(await locks.tryLock("render", { permits: 3 }));
  await assert.rejects(locks.tryLock("render", { permits: 9 }), { name: "RequestError", code: "capacity_mismatch" });
});

// redis-semaphore, issue 205.
test("concurrent callers of one semaphore have a grant each, and lose none", async (t) => {
  const locks = server.client(t);
  let inside = 0;
  const work = async () => {
    assert.ok(++inside <= 5);
    await setImmediate();
    inside--;
  };
  await Promise.all(Array.from({ length: 60 }, () => locks.withLock("pool", { permits: 5 }, work)));
  assert.deepEqual(locks.warnings, []);
});

test("thousand waiters on one signal are served in order, and leave no listener", async (t) => {
  // A late keep-alive would interrupt the long polls, and warn.
  const locks = server.client(t, { sessionTtl: 600_000 });
  const { signal } = new AbortController();
  const blocker = await locks.lock("line");
  const served: number[] = [];
  const numbers = [...Array(1000).keys()];
  const waiters = numbers.map((number) => locks.withLock("line", { signal }, () => served.push(number)));
  await server.waitForQueue("line", 1000);
  await blocker.release();
  await Promise.all(waiters);
  assert.deepEqual(served, numbers);
  assert.deepEqual([getEventListeners(signal, "abort"), locks.warnings], [[], []]);
});

test("waiters beyond the long polls time out, get other locks, and are cancelled", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url, sessionTtl: 600_000 });
  const controller = new AbortController();
  const [, other] = await Promise.all([locks.lock("crowd"), locks.lock("beside")]);
  const waiters = Array.from({ length: 80 }, () => locks.lock("crowd", { signal: controller.signal }).catch(String));
  await server.waitForQueue("crowd", 80);
  await assert.rejects(locks.lock("crowd", { wait: 100 }), LockHeldError);
  const held = () => proxy.sent("acquire").filter(({ body }) => Number(body.hold) > 0);
  const countHeld = () => new Set(held().map(({ body }) => body.request_id)).size;
  await eventually(() => countHeld() >= 64);
  assert.equal(countHeld(), 64);
  const beside = locks.lock("beside");
  await server.waitForQueue("beside", 1);
  await other.release();
  await beside;
  controller.abort("stop");
  assert.deepEqual(new Set(await Promise.all(waiters)), new Set(["stop"]));
  await server.waitForQueue("crowd", 0);
});

test("aborted signal sends nothing", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locked = server.client(t, { url: proxy.url }).lock("early", { signal: AbortSignal.abort() });
  await assert.rejects(locked, { name: "AbortError" });
  assert.deepEqual(proxy.exchanges, []);
});

test("caller's signal stops the block, which keeps the lock until it ends", async (t) => {
  const controller = new AbortController();
  await server.client(t).withLock("stopping", { signal: controller.signal }, async (grant) => {
    controller.abort("stop");
    assert.deepEqual([grant.signal.reason, grant.isValid], ["stop", true]);
    assert.equal((await server.view("stopping")).holders.length, 1);
  });
});

test("opposite orders of nested locks are a deadlock, with its cycle", async (t) => {
  const locks = server.client(t);
  let holders = 0;
  const nest = (outer: string, inner: string) =>
    locks.withLock(outer, outer === "left" ? { note: "" } : {}, async () => {
      holders++;
      await eventually(() => holders === 2);
      await locks.withLock(inner, { wait: 20_000 }, () => {});
    });
  const results = await Promise.allSettled([nest("left", "right"), nest("right", "left")]);
  const [error, ...others] = results.flatMap((result) => (result.status === "rejected" ? [result.reason] : []));
  assert.ok(error instanceof DeadlockError && others.length === 0, inspect(results));
  assert.deepEqual(error.cycle.map((step) => step.waits_for).sort(), ["left", "right"]);
  assert.match(error.message, new RegExp(`\\S+@\\S+:${process.pid} locks.test.js has right and waits for left`));
  assert.match(error.message, / o-\d+ has left and waits for right/);
});

test("siblings in one block wait for each other", async (t) => {
  const locks = server.client(t);
  let inside = 0;
  const work = async () => {
    assert.equal(++inside, 1);
    await server.view("sibling");
    inside--;
  };
  await locks.withLock("parent", () => Promise.all([1, 2, 3].map(() => locks.withLock("sibling", work))));
});

test("lock inside its own block is an error, but not in work that outlives the block", async (t) => {
  const locks = server.client(t);
  const again = () => locks.withLock("between", () => locks.tryLock("again"));
  await assert.rejects(locks.withLock("again", again), DeadlockError);
  // The signal ends before the server has the release.
  const released = (signal: AbortSignal) => aborted(signal).then(() => server.waitUntilFree("again"));
  const { later } = await locks.withLock("again", ({ signal }) => ({ later: released(signal).then(again) }));
  assert.ok(await later);
});

test("close ends the signals first, rejects waiters, and leaves no connection", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  const grant = await locks.lock("closing");
  const waiter = assert.rejects(locks.lock("closing"), ClientClosedError);
  await server.waitForQueue("closing", 1);
  const closed = locks.close();
  assert.equal(grant.signal.reason.reason, "closed");
  await Promise.all([closed, locks.close(), waiter]);
  assert.deepEqual((await server.view("closing")).holders, []);
  await assert.rejects(grant.release(), LockLostError);
  await assert.rejects(locks.lock("closing"), ClientClosedError);
  await eventually(() => proxy.connections === 0);
});

test("logs of a client and a grant show no secret", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  const grant = await locks.lock("secret");
  const shown = inspect([locks, grant], { depth: 9 }) + JSON.stringify([locks, grant]);
  await grant.release();
  for (const secret of [KEY, proxy.sent("acquire")[0]?.body.session, proxy.sent("release")[0]?.body.lease]) {
    assert.ok(typeof secret === "string" && !shown.includes(secret));
  }
});

// redis-semaphore, pull request 128.
test("job that has ended or failed does not run again in its interval", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  assert.deepEqual(await locks.once("job", 600_000, () => 7), { ran: true, value: 7 });
  assert.equal(proxy.sent("acquire")[0]?.body.at_least, 540);
  assert.deepEqual(await locks.once("job", 600_000, () => 7), { ran: false });
  const held = () => locks.lock("job", { wait: 0 });
  await assert.rejects(locks.once("failing", 600_000, held), LockHeldError);
  assert.deepEqual(await locks.once("failing", 600_000, held), { ran: false });
});

test("run of a job records its outcome", async (t) => {
  const [locks, failure, stopping] = [server.client(t), new Error("failure"), new AbortController()];
  const fail = () => Promise.reject(failure);
  const stop = ({ signal }: Grant) => {
    stopping.abort(failure);
    signal.throwIfAborted();
  };
  await locks.once("run/finished", 600_000, () => {}, { note: "here" });
  await assert.rejects(locks.once("run/failed", 600_000, fail), failure);
  await assert.rejects(locks.once("run/long", 600_000, fail, { note: `x${"é".repeat(511)}` }), failure);
  await assert.rejects(locks.once("run/stopped", 600_000, stop, { note: "here", signal: stopping.signal }), failure);
  const notes = {
    finished: /^here$/,
    failed: /^failed: \S+@\S+:\d+ locks.test.js$/,
    long: /^failed: xé{507}$/,
    stopped: /^stopped, cancelled: here$/,
  };
  for (const [name, note] of Object.entries(notes)) {
    const [last] = (await server.view(`run/${name}`)).history;
    assert.match(String(last?.owner), /^once-/);
    assert.match(String(last?.note), note);
  }
});

test("failed run is released if its outcome gets no response", async (t) => {
  const [proxy, failure] = [await FaultProxy.start(t, server), new Error("failure")];
  proxy.faults.renew = () => {};
  const failed = server.client(t, { url: proxy.url }).once("unrecorded", 600_000, () => Promise.reject(failure));
  await assert.rejects(failed, failure);
  assert.deepEqual([proxy.sent("renew").length, (await server.view("unrecorded")).holders], [1, []]);
});

test("close records open runs as stopped", async (t) => {
  const locks = server.client(t);
  const names = Array.from({ length: 20 }, (_, number) => `closed/${number}`);
  let begun = 0;
  const block = ({ signal }: Grant) => {
    begun++;
    return new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  const runs = names.map((name) => assert.rejects(locks.once(name, 600_000, block, { note: "here" }), LockLostError));
  await eventually(() => begun === names.length);
  await Promise.all([locks.close(), ...runs]);
  for (const name of names) {
    const [last] = (await server.view(name)).history;
    assert.deepEqual([last?.run?.outcome, last?.note], ["stopped", "stopped, client closed: here"]);
  }
});

test("run whose block returns directly before close has finished, without a further request", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  proxy.faults.release = () => {};
  const locks = server.client(t, { url: proxy.url });
  await new Promise((resolve) => locks.once("closed/finished", 600_000, resolve).catch(() => {}));
  await locks.close();
  const [last] = (await server.view("closed/finished")).history;
  assert.deepEqual([last?.run?.outcome, proxy.sent("renew").length], ["finished", 0]);
});

test("run has failed if close overtakes its outcome", async (t) => {
  const [proxy, failure] = [await FaultProxy.start(t, server), new Error("failure")];
  const locks = server.client(t, { url: proxy.url });
  const held = new Promise((resolve) => proxy.once("renew", resolve));
  const failed = locks.once("closed/failed", 600_000, () => Promise.reject(failure));
  await held;
  await Promise.all([locks.close(), assert.rejects(failed, failure)]);
  assert.equal((await server.view("closed/failed")).history[0]?.run?.outcome, "failed");
});

test("close ends the session if an outcome gets no response", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  proxy.faults.renew = () => {};
  const locks = server.client(t, { url: proxy.url });
  const block = () => locks.close();
  await assert.rejects(locks.once("closed/unrecorded", 600_000, block), LockLostError);
  assert.deepEqual([proxy.sent("renew").length, (await server.view("closed/unrecorded")).holders], [1, []]);
});

test("once shares its interval with the command line", async (t) => {
  const locks = server.client(t);
  const command = (name: string) =>
    run(PROGRAM, ["once", name, "--every=10m", "--", "echo", "ran"], { env: server.variables });
  assert.equal((await command("first")).stdout, "ran\n");
  assert.deepEqual(await locks.once("first", 600_000, () => {}), { ran: false });
  assert.ok((await locks.once("second", 600_000, () => {})).ran);
  assert.equal((await command("second")).stdout, "");
});

test("leader campaigns again after a loss, but only when its block has ended", async (t) => {
  const tokens: number[] = [];
  const term = async ({ token, signal }: Grant) => {
    if (tokens.push(token) === 2) return;
    const [holder] = (await server.view("leader")).holders;
    assert.deepEqual([holder?.owner.startsWith("candidate-"), holder?.note], [true, "here"]);
    await server.break("leader");
    await aborted(signal);
    // Real time: a second term must not begin in this time.
    await sleep(200);
    assert.equal(tokens.length, 1);
    signal.throwIfAborted();
  };
  const locks = server.client(t, { sessionTtl: 3000 });
  await locks.lead("leader", term, { note: "here" });
  assert.equal(tokens.length, 2);
  const warnings = locks.warnings.filter((line) => !line.endsWith("a keep-alive is late"));
  assert.deepEqual(warnings, ["tenure: the lock leader is lost: broken (api-key: test)"]);
});

test("lead ends at a cancellation, at close, and with a final error", async (t) => {
  const locks = server.client(t);
  const controller = new AbortController();
  let terms = 0;
  const term = async ({ signal }: Grant) => {
    terms++;
    throw await aborted(signal);
  };
  const first = locks.lead("ending", term, { signal: controller.signal });
  const others = [locks.lead("ending", term), locks.lead("ending", term)];
  await eventually(() => terms === 1);
  controller.abort();
  await first;
  await eventually(() => terms === 2);
  await Promise.all([locks.close(), ...others]);
  assert.equal(terms, 2);
  await assert.rejects(server.client(t, { apiKey: "wrong" }).lead("ending", term), { code: "unauthenticated" });
  const failing = () => Promise.reject(new Error("own"));
  await assert.rejects(server.client(t).lead("ending", failing), /own/);
});
