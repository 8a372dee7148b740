import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, FaultProxy, Server } from "./fixture.js";

const server = await Server.start();
const url = `${server.url}?prefix=staging/`;

test("server has the name with the prefix, and the program without", async (t) => {
  const locks = server.client(t, { url });
  for (const name of ["a", "staging/a"]) {
    const grant = await locks.lock(name, { note: "me" });
    assert.deepEqual([grant.name, grant.fullName], [name, `staging/${name}`]);
    assert.deepEqual(grant.tokens, { [name]: (await server.view(`staging/${name}`)).holders[0]?.token });
    await assert.rejects(locks.lock(name, { wait: 0 }), { message: `${name} is held by me` });
    assert.deepEqual(Object.keys(JSON.parse(await grant.handOver()).tokens), [name]);
  }
  assert.ok(await server.client(t).tryLock("a"));
});

test("cancellation and release send the prefix", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: `${proxy.url}?prefix=staging/` });
  const [grant, controller] = [await locks.lock("b"), new AbortController()];
  const waiter = locks.lock("b", { signal: controller.signal });
  await server.waitForQueue("staging/b", 1);
  controller.abort();
  await assert.rejects(waiter);
  await eventually(() => proxy.sent("release")[0]);
  await grant.release();
  const names = proxy.sent("release").map(({ body }) => body.names ?? body.name);
  assert.deepEqual(names, [["staging/b"], "staging/b"]);
});

test("deadlock and the warning of a job show no prefix", async (t) => {
  const locks = server.client(t, { url });
  const [left, right] = [await locks.lock("left"), await locks.lock("right")];
  const waiter = locks.lock("right", { under: left });
  await server.waitForQueue("staging/right", 1);
  await assert.rejects(locks.lock("left", { under: right }), /has right and waits for left/);
  await Promise.all([right.release(), waiter]);
  await locks.once("left", "0 0 29 2 *", { startWait: 0 }, () => {});
  assert.match(locks.warnings.join(), / left is due/);
});
