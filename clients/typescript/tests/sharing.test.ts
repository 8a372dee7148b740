/** Callers of different names that share their requests. */

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import type { Grant } from "../src/index.js";
import { type Exchange, eventually, FaultProxy, Server } from "./fixture.js";

const server = await Server.start();
const SLOW = { status: 504, code: "unknown", reason: "slow" };
const LIMITED = { status: 429, code: "limit", limit: "requests_per_second", retry_after: 0.05 };

async function connect(t: TestContext) {
  const [proxy, spare] = [await FaultProxy.start(t, server), await FaultProxy.start(t, server)];
  const locks = server.client(t, { url: `${proxy.url},${spare.url}`, sessionTtl: 600_000, connectTimeout: 120_000 });
  const lockAll = (stem: string, length: number) =>
    Promise.all(Array.from({ length }, (_, number) => locks.lock(`${stem}-${number}`)));
  const sizes = (verb: string) => proxy.sent(verb).map((exchange) => entriesOf(exchange).length);
  return { proxy, spare, locks, lockAll, sizes };
}

const entriesOf = ({ body }: Exchange) => (body.requests as object[] | undefined) ?? [body];
const releaseAll = (grants: Grant[]) => Promise.all(grants.map((grant) => grant.release()));
const failEntries = (error: object) => (exchange: Exchange) =>
  exchange.response.end(JSON.stringify({ results: entriesOf(exchange).map(() => ({ error })) }));

async function codesOf(calls: Promise<unknown>[]): Promise<string[]> {
  return (await Promise.allSettled(calls)).map((result) => (result.status === "rejected" ? result.reason.code : "ok"));
}

test("calls of one turn share a request, and have their own results", async (t) => {
  const { proxy, locks, lockAll, sizes } = await connect(t);
  proxy.faults.wait = () => {};
  const grants = await lockAll("own", 3);
  const calls = [locks.lock("own-0", { wait: 0 }), locks.lock("wrong", { atLeast: 1e30 }), locks.lock("right")];
  assert.deepEqual(await codesOf(calls), ["held", "bad_request", "ok"]);
  await server.break("own-1");
  const releases = grants.map((grant) => setImmediate().then(() => grant.release()));
  assert.deepEqual(await codesOf(releases), ["ok", "lost", "ok"]);
  assert.deepEqual([sizes("acquire"), sizes("release")], [[3, 3], [3]]);
  assert.equal(proxy.sent("acquire")[0]?.request.headers["tenure-independent"], "true");
});

test("a thousand names fill their requests", async (t) => {
  const { lockAll, sizes } = await connect(t);
  await releaseAll(await lockAll("many", 1000));
  for (const verb of ["acquire", "release"]) assert.equal(sizes(verb).filter((size) => size >= 240).length, 4);
});

test("caller that gives up does not affect the others in its request", async (t) => {
  const { proxy, locks } = await connect(t);
  const controller = new AbortController();
  const [leaving, staying] = [locks.lock("leaving", { signal: controller.signal }), locks.lock("staying")];
  const { execute } = await new Promise<Exchange>((resolve) => proxy.once("acquire", resolve));
  const respond = await execute();
  controller.abort();
  await assert.rejects(leaving, { name: "AbortError" });
  respond();
  assert.ok((await staying).isValid);
  await server.waitUntilFree("leaving");
});

test("requests without a response do not hold up other names", async (t) => {
  const { proxy, spare, locks } = await connect(t);
  proxy.faults.acquire = () => {};
  const calls: Promise<Grant>[] = [];
  for (const number of [1, 2, 3, 4]) {
    calls.push(locks.lock(`silent/${number}`));
    await eventually(() => proxy.acquires.length === number);
  }
  for (const { execute } of proxy.sent("acquire")) (await execute())();
  await Promise.all(calls);
  assert.equal(spare.acquires.length, 0);
});

for (const error of [SLOW, LIMITED]) {
  test(`entries with status ${error.status} are repeated alone, without a move`, async (t) => {
    const { proxy, spare, lockAll, sizes } = await connect(t);
    for (const verb of ["acquire", "release"]) proxy.once(verb, failEntries(error));
    await releaseAll(await lockAll(error.code, 3));
    for (const verb of ["acquire", "release"]) assert.deepEqual(sizes(verb), [3, 1, 1, 1]);
    assert.equal(spare.exchanges.length, 0);
  });
}

test("later caller does not pass an entry that has failed", async (t) => {
  const { proxy, locks } = await connect(t);
  const first = locks.lock("ordered");
  const exchange = await new Promise<Exchange>((resolve) => proxy.once("acquire", resolve));
  const second = locks.tryLock("ordered");
  await locks.lock("unordered");
  failEntries(SLOW)(exchange);
  assert.equal(await second, null);
  await first;
});

test("locks work under fake timers that were installed before the import", async (t) => {
  const source = `(await import("node:test")).mock.timers.enable();
    const { Tenure } = await import("${new URL("../src/index.js", import.meta.url)}");
    const locks = new Tenure();
    process.stdin.resume();
    console.log((await Promise.all(["a", "b"].map((name) => locks.withLock(name, () => name)))).join());`;
  assert.equal(await server.spawnNode(t, ["--input-type=module", "--eval", source]).readLine(), "a,b");
});
