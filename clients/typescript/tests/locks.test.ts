import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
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

test("uncontended lock costs one request each way", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  await server.client(t, { url: proxy.url, sessionTtl: 600_000 }).withLock("cheap", () => {});
  const verbs = proxy.exchanges.map(({ verb }) => verb).filter((verb) => verb !== "wait");
  assert.equal(verbs.join(), "sessions,acquire,release");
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
  for (const wait of [0, 1000]) {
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

test("wrong value is shown, but no long text and no content of an object", async (t) => {
  const locks = server.client(t);
  await assert.rejects(locks.lock("a", { wait: -1 }), /, but is -1$/);
  await assert.rejects(locks.lock("a", { wait: "5" as never }), /, but is the string "5"$/);
  await assert.rejects(locks.lock("é".repeat(300)), /, but is the string "é{60}"\.\.\. \(600 bytes\)$/);
  await assert.rejects(locks.lock({ key: "hunter2" } as never), /, but is of type object$/);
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
  const locks = server.client(t);
  assert.deepEqual(await locks.once("job", 600_000, () => 7), { ran: true, value: 7 });
  assert.deepEqual(await locks.once("job", 600_000, () => 7), { ran: false });
  await locks.lock("job");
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

test("close records open runs as stopped", async (t) => {
  const locks = server.client(t);
  const names = Array.from({ length: 20 }, (_, number) => `closed/${number}`);
  let begun = 0;
  const block = ({ signal }: Grant) => {
    begun++;
    return new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
  };
  const runs = names.map((name) => assert.rejects(locks.once(name, 600_000, block, { note: "here" }), LockLostError));
  await eventually(() => begun === names.length);
  await Promise.all([locks.close(), ...runs]);
  for (const name of names) {
    const [last] = (await server.view(name)).history;
    assert.deepEqual([last?.run?.outcome, last?.note], ["stopped", "stopped, client closed: here"]);
  }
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
  const locks = server.client(t);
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

test("close waits for a block, which succeeds, and leaves no connection", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  const work = locks.withLock("closing", async (grant) => {
    await aborted(grant.signal);
    return [grant.signal.reason.reason, (await server.view("closing")).holders.length, grant.isValid];
  });
  const waiter = assert.rejects(locks.lock("closing"), ClientClosedError);
  await server.waitForQueue("closing", 1);
  await locks.tryLock("closing");
  await Promise.all([locks.close(), locks[Symbol.asyncDispose](), waiter]);
  assert.deepEqual([await work, (await server.view("closing")).holders], [["closed", 1, true], []]);
  await eventually(() => proxy.connections === 0);
});

test("close inside a block ends the session after that block", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  await locks.withLock("inside", async () => {
    await locks.close({ timeout: Infinity });
    assert.equal((await server.view("inside")).holders.length, 1);
  });
  await eventually(() => proxy.sent("end").length === 1);
});

test("session that opens during close is ended", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  await Promise.all([assert.rejects(locks.lock("opening"), ClientClosedError), locks.close()]);
  await eventually(() => proxy.sent("end").length === 1);
});

test("options can be undefined or follow the block, which is no generator", async (t) => {
  const locks = server.client(t);
  assert.equal(await locks.withLock("forms", undefined, () => 1), 1);
  assert.equal(await locks.withLock("forms", () => 2, { wait: 0 }), 2);
  await assert.rejects(
    locks.withLock("forms", async function* () {}),
    /generator/,
  );
});

test("waitSignal does not stop the block, and a release does not abort stopSignal", async (t) => {
  const controller = new AbortController();
  const { stopSignal, signal } = await server
    .client(t)
    .withLock("signals", { waitSignal: controller.signal }, (grant) => {
      controller.abort();
      return grant;
    });
  assert.deepEqual([stopSignal.aborted, signal.reason.code], [false, "released"]);
});

test("stack of an error shows the caller", async (t) => {
  const locks = server.client(t);
  await locks.lock("stack");
  async function settleInvoice() {
    await locks.withLock("stack", { wait: 0 }, () => {});
  }
  await assert.rejects(settleInvoice, { stack: /settleInvoice/ });
});

test("listener that a block does not await waits for the block's lock", async (t) => {
  const [locks, events] = [server.client(t), new EventEmitter()];
  events.on("paid", async () => events.emit("sent", await locks.withLock("order", () => "mail")));
  const sent = once(events, "sent");
  await locks.withLock("order", async () => {
    events.emit("paid");
    await server.waitForQueue("order", 1);
  });
  assert.deepEqual(await sent, ["mail"]);
});

test("opposite orders that no block awaits are no deadlock", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: proxy.url });
  const inners: Promise<void>[] = [];
  let holders = 0;
  const nest = (outer: string, inner: string) =>
    locks.withLock(outer, async () => {
      holders++;
      await eventually(() => holders === 2);
      inners.push(locks.withLock(inner, () => {}));
      await eventually(() => proxy.acquires.length > 4);
    });
  await Promise.all([nest("up", "down"), nest("down", "up")]);
  await Promise.all(inners);
});

test("second lock without a block is a deadlock with under, and a warning without", async (t) => {
  const locks = server.client(t);
  const grant = await locks.lock("twice");
  await assert.rejects(locks.lock("twice", { under: grant }), DeadlockError);
  const second = locks.lock("twice");
  await eventually(() => locks.warnings.some((line) => line.includes("waits for twice")));
  await Promise.all([grant.release(), second]);
});

test("cancelled leader logs an error of its own, but not the cancellation", async (t) => {
  const locks = server.client(t);
  const failures = [(cause: unknown) => cause, (cause: unknown) => new Error("aborted", { cause }), () => "unsaved"];
  for (const toFailure of failures) {
    const controller = new AbortController();
    await locks.lead("cancelled/leader", { signal: controller.signal }, ({ signal }) => {
      controller.abort();
      throw toFailure(signal.reason);
    });
  }
  assert.deepEqual(locks.warnings, ["tenure: after its term, the leader of cancelled/leader threw unsaved"]);
});
