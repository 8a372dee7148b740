import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, Server } from "./fixture.js";

const server = await Server.start();
const LONG = { sessionTtl: 600_000 };
const CLEAN_EXIT = { code: 0, errors: "" };

// redis-semaphore, issue 12.
test("held lock does not keep the process alive, and its exit ends only sessions without locks", async (t) => {
  const source = `for (let i = 0; i < 20; i++) await new Tenure({ sessionTtl: 600000 }).lock("exit/" + i);
    await locks.withLock("exit/done", async () => console.log((await locks.leader("exit/done")).session));`;
  const { readLine, exit } = server.spawn(t, source, LONG);
  const session = await readLine();
  assert.deepEqual(await exit, CLEAN_EXIT);
  await eventually(() =>
    server.call(`sessions/${session}`).then(
      () => false,
      () => true,
    ),
  );
  assert.equal((await server.view("exit/19")).holders.length, 1);
});

test("after process.exit a lock is held until the session expires", async (t) => {
  const source = `await locks.lock("abrupt"); await new Tenure({ sessionTtl: 1000 }).lock("short"); process.exit();`;
  await server.spawn(t, source, LONG).exit;
  await server.waitUntilFree("short");
  assert.equal((await server.view("abrupt")).holders.length, 1);
});

// node-redlock, issue 89.
test("pending acquire, block and release keep the process alive", async (t) => {
  const blocker = await server.client(t).lock("pending");
  const source = `await (await locks.lock("pending")).release();
    await locks.withLock("listening", ({ signal }) => new Promise((resolve) => {
      signal.onabort = resolve;
      console.log("listening");
    })).catch((error) => console.log(error.reason));`;
  const { readLine, exit } = server.spawn(t, source, LONG);
  await server.waitForQueue("pending", 1);
  await blocker.release();
  assert.equal(await readLine(), "listening");
  await server.break("listening");
  assert.equal(await readLine(), "broken");
  assert.equal((await exit).code, 0);
});

test("listener of beforeExit can take a lock", async (t) => {
  const source = `await locks.withLock("before", () => {});
    process.once("beforeExit", () => locks.withLock("before", () => console.log("flushed")));`;
  const { readLine, exit } = server.spawn(t, source, LONG);
  assert.deepEqual([await readLine(), await exit], ["flushed", CLEAN_EXIT]);
});

test("silent server does not keep an idle process alive", async (t) => {
  const silent = await Server.start();
  t.after(() => silent.child.kill("SIGKILL"));
  const source = `await locks.lock("a"); process.kill(${silent.child.pid}, "SIGSTOP");`;
  assert.equal((await silent.spawn(t, source, LONG).exit).code, 0);
});

test("listener that throws does not hide the notice of another lock", async (t) => {
  const source = `process.on("uncaughtException", () => {});
    const grants = [await locks.lock("listener/1"), await locks.lock("listener/2")];
    grants[0].signal.onabort = () => { throw new Error("listener"); };
    grants[1].signal.onabort = () => console.log("told");
    await Promise.all([locks.close(), ...grants.map((grant) => grant.release())]);`;
  const { readLine, exit } = server.spawn(t, source, LONG);
  assert.deepEqual([await readLine(), await exit], ["told", CLEAN_EXIT]);
  assert.deepEqual((await server.view("listener/2")).holders, []);
});

test("grant that has expired during a pause is not returned", async (t) => {
  const locks = server.client(t);
  const blocker = await locks.lock("paused");
  const source = `console.log((await locks.lock("paused")).token);`;
  const { child, readLine } = server.spawn(t, source, { sessionTtl: 2000 });
  await server.waitForQueue("paused", 1);
  child.kill("SIGSTOP");
  await blocker.release();
  const third = await locks.lock("paused");
  child.kill("SIGCONT");
  await third.release();
  assert.ok(Number(await readLine()) > third.token);
});

test("loop that never returns loses only its lock with atMost", async (t) => {
  const source = `await locks.lock("stuck/kept");
    await locks.withLock("stuck/limited", { atMost: 500 }, () => {
      console.log("stuck");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    });`;
  await server.spawn(t, source, { ...LONG, grace: 100 }).readLine();
  await server.waitUntilFree("stuck/limited");
  assert.equal((await server.view("stuck/kept")).holders.length, 1);
});
