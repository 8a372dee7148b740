import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync } from "node:fs";
import { type TestContext, test } from "node:test";
import { choosePage } from "../src/comparisons.js";
import type { Comparison, OpenRequest } from "../src/wire.js";
import { aborted, eventually, FaultProxy, makeDirectory, Server } from "./fixture.js";

const server = await Server.start();
const SHORT = { sessionTtl: 3000 };

test("pages have 256 locks and the requests that differ, and leave no gap", () => {
  const open: OpenRequest[] = Array.from({ length: 300 }, (_, index) => ({ number: 600 - 2 * index }));
  open[0] = { number: 600, waits: ["a", "b", "c"] };
  const outline = ({ requests, from }: Comparison) => [requests.length, requests[0]?.number, from];
  assert.deepEqual(outline(choosePage(open, 601, [])), [254, 600, 94]);
  assert.deepEqual(outline(choosePage(open, 94, [])), [46, 92, 0]);
  const differences = [598, 92, 7].map((number) => ({ number, state: "waits" }));
  assert.deepEqual(outline(choosePage(open, 94, differences)), [47, 598, 0]);
  assert.deepEqual(outline(choosePage(open, 513, [])), [256, 512, 0]);
});

test("request is listed until the server has answered its end, and nothing is lost", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: `${proxy.url}?prefix=open/`, ...SHORT });
  const other = server.client(t, { url: `${server.url}?prefix=open/` });
  await other.lock("busy");
  const resumed = await locks.resume(await (await other.lock("resumed")).handOver());
  const partlyBroken = await locks.lock(["broken", "rest"]);
  const releasing = await locks.lock("releasing");
  await (await locks.lock("delayed", { atLeast: 60_000 })).release();
  const handle = await (await locks.lock("handed")).handOver();
  assert.equal(await locks.tryLock("busy"), null);
  const [waiting, cancelled] = [new AbortController(), new AbortController()];
  const waiters = [waiting, cancelled].map(({ signal }) => assert.rejects(locks.lock("busy", { signal })));
  await server.waitForQueue("open/busy", 2);
  await server.break("open%2Fbroken");
  await aborted(partlyBroken.signal);
  await eventually(() => listsOf(proxy).at(-1)?.length === 5);

  const resumptions: (() => unknown)[] = [];
  proxy.faults.release = ({ execute }) => resumptions.push(async () => (await execute())());
  proxy.faults.acquire = async ({ execute }) => resumptions.push(await execute());
  const inFlight = locks.lock("in-flight");
  const released = releasing.release();
  cancelled.abort();
  const before = listsOf(proxy).length;
  const holds = [{ name: "open/resumed", token: resumed.token }];
  assert.deepEqual(await eventually(() => listsOf(proxy)[before + 2]), [
    { number: 9 },
    { number: 8 },
    { number: 7, waits: ["open/busy"] },
    { number: 3 },
    { number: 2 },
    { number: 1, holds },
  ]);

  proxy.faults.release = undefined;
  proxy.faults.acquire = undefined;
  for (const resume of resumptions) await resume();
  waiting.abort();
  await assert.rejects(partlyBroken.release(), { reason: "broken" });
  await Promise.all([...waiters, released, resumed.release(), (await inFlight).release(), other.resume(handle)]);
  assert.equal(await other.tryLock("delayed"), null);
  await eventually(() => listsOf(proxy).at(-1)?.length === 0);
});

test("run that has waited is listed alone, and a failed comparison causes no move", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const locks = server.client(t, { url: `${proxy.url},${server.url}` });
  proxy.once("start", ({ response }) => response.end('{"started":false,"retry_after":0}'));
  proxy.once("compare", ({ response }) => response.writeHead(502).end());
  await locks.once("compared-job", 60_000, SHORT, async ({ token }) => {
    const list = await eventually(() => listsOf(proxy)[2]);
    assert.deepEqual(list, [{ number: 2, holds: [{ name: "compared-job", token }] }]);
  });
  assert.deepEqual(locks.warnings, []);
});

test("after a restored backup, holders stop, also in a blocked loop, and the lock and the queue are repaired", async (t) => {
  const { proxy, restart, data } = await startDurable(t);
  const locks = proxy.server.client(t, { url: proxy.url, sessionTtl: 4000 });
  const source = `await locks.lock("first"); console.log("ready");
    await new Promise((resolve) => process.stdin.once("data", resolve));
    const { signal } = await locks.lock("blocked"); console.log("blocked");
    while (!signal.aborted) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
    console.log(signal.reason.reason);`;
  const { child, readLine } = proxy.server.spawn(t, source, { url: proxy.url, sessionTtl: 6000 });
  const kept = await locks.lock("kept");
  const forgotten = await locks.lock("forgotten");
  await readLine();
  const backup = makeDirectory();
  cpSync(data, backup, { recursive: true });

  await forgotten.release();
  const gone = await locks.lock("gone");
  const waiter = locks.lock("kept");
  child.stdin.write("\n");
  await Promise.all([readLine(), proxy.server.waitForQueue("kept", 1)]);
  // Otherwise the new cursor of the wait makes the waiter ask again.
  proxy.faults.wait = () => {};
  await restart(backup);

  await aborted(gone.signal);
  assert.deepEqual([gone.loss?.reason, await readLine()], ["unknown", "unknown"]);
  await Promise.all([proxy.server.waitUntilFree("forgotten"), proxy.server.waitForQueue("kept", 1)]);
  assert.ok(kept.isValid);

  await restart(makeDirectory());
  await aborted(kept.signal);
  await eventually(() => proxy.sent("compare").some(({ body }) => Object.keys(body).length === 1));
  await (await waiter).release();
});

function listsOf(proxy: FaultProxy): OpenRequest[][] {
  return proxy.sent("compare").map(({ body }) => body.requests as OpenRequest[]);
}

/** A server behind a proxy. `restart` replaces it with one that has the given data. */
async function startDurable(t: TestContext) {
  const data = makeDirectory();
  const proxy = await FaultProxy.start(t, await Server.startOn(data));
  const restart = async (directory: string) => {
    const next = await Server.startOn(directory);
    const { child } = proxy.server;
    proxy.server = next;
    child.ref();
    child.kill("SIGKILL");
    await once(child, "exit");
  };
  return { proxy, restart, data };
}
