/** A server that is too old for this client, and responses that only look like one. */

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { eventually, FaultProxy, rejectWith, Server } from "./fixture.js";

const server = await Server.start();
const HOUR = 3_600_000;
const TOO_OLD = {
  name: "RequestError",
  code: "not_supported",
  message: "the server is too old for this client (upgrade the servers first)",
};
const NO_ROUTE = rejectWith(404, "not_found");
const never = () => assert.fail("the block has run");

async function connect(t: TestContext) {
  const proxy = await FaultProxy.start(t, server);
  // The end of the session must not be what frees a lock.
  return { proxy, locks: server.client(t, { url: proxy.url, sessionTtl: HOUR, connectTimeout: 60_000 }) };
}

/** Two cancellations or releases share a request, which has the route of the session. */
function removeSharedRelease(proxy: FaultProxy): void {
  proxy.faults.release = async (exchange) =>
    exchange.body.requests ? NO_ROUTE(exchange) : (await exchange.execute())();
}

test("session without a cursor fails all its callers", async (t) => {
  const { proxy, locks } = await connect(t);
  proxy.faults.sessions = ({ response }) => response.end('{"id":"1","session":"s","ttl":15,"valid_for":15}');
  const calls = [locks.lock("a"), locks.tryLock("b"), locks.lead("c", never)];
  await Promise.all(calls.map((call) => assert.rejects(call, TOO_OLD)));
  assert.equal(proxy.exchanges.length, 1);
});

test("plan without a hold starts nothing", async (t) => {
  const { proxy, locks } = await connect(t);
  proxy.faults.plan = ({ response }) => response.end('{"ttl":600}');
  await assert.rejects(locks.once("unplanned", HOUR, never), TOO_OLD);
  assert.equal(proxy.exchanges.length, 1);
});

for (const [status, code, fields] of [
  [404, "not_found", {}],
  [405, "method_not_allowed", {}],
  [400, "bad_request", { reason: "unknown", field: "hold" }],
] as const) {
  test(`${status} fails an acquire and a job, and the next call tries again`, async (t) => {
    const { proxy, locks } = await connect(t);
    const name = `refused-${status}`;
    proxy.once("acquire", rejectWith(status, code, fields));
    await Promise.all([name, name, "other"].map((name) => assert.rejects(locks.lock(name), TOO_OLD)));
    for (const verb of ["plan", "start"]) {
      proxy.once(verb, rejectWith(status, code, fields));
      await assert.rejects(locks.once(name, HOUR, never), TOO_OLD);
    }
    await eventually(() => proxy.sent("end").length);
    assert.equal(proxy.sent("acquire").length, 1);
    assert.ok((await locks.once(name, HOUR, () => {})).ran);
    await locks.withLock("other", () => {});
  });
}

test("unknown field in an entry fails its caller", async (t) => {
  const { proxy, locks } = await connect(t);
  const error = { status: 400, code: "bad_request", reason: "unknown", field: "lock_delay" };
  proxy.once("acquire", ({ response }) => response.end(JSON.stringify({ results: [{ error }] })));
  await assert.rejects(locks.lock("entry"), TOO_OLD);
});

test("missing acquire cancels what an earlier attempt has got", async (t) => {
  const { proxy, locks } = await connect(t);
  proxy.once("acquire", async ({ execute, response }) => {
    await execute();
    proxy.once("acquire", NO_ROUTE);
    response.destroy();
  });
  await assert.rejects(locks.lock("attempted"), TOO_OLD);
  await server.waitUntilFree("attempted");
});

test("missing wait fails all waiters and frees their places, and a holder keeps its lock", async (t) => {
  const { proxy, locks } = await connect(t);
  removeSharedRelease(proxy);
  proxy.faults.wait = (exchange) => server.waitForQueue("queued", 3).then(() => NO_ROUTE(exchange));
  await using holder = await locks.lock("queued");
  await Promise.all([1, 2, 3].map(() => assert.rejects(locks.lock("queued"), TOO_OLD)));
  await server.waitForQueue("queued", 0);
  assert.ok(holder.isValid);
});

test("missing comparison fails a waiter", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  proxy.faults.keepalive = async ({ execute, response }) => {
    await execute();
    response.end('{"valid_for":3,"compare":true}');
  };
  proxy.faults.compare = NO_ROUTE;
  await using _ = await server.client(t).lock("compared");
  await assert.rejects(server.client(t, { url: proxy.url, sessionTtl: 3000 }).lock("compared"), TOO_OLD);
  await server.waitForQueue("compared", 0);
});

test("missing release is reported, and the locks are freed", async (t) => {
  const { proxy, locks } = await connect(t);
  const names = ["freed-1", "freed-2"];
  const grants = await Promise.all(names.map((name) => locks.lock(name)));
  removeSharedRelease(proxy);
  await Promise.all(grants.map((grant) => assert.rejects(grant.release(), TOO_OLD)));
  for (const name of names) assert.deepEqual((await server.view(name)).holders, []);
});

test("501 keeps the message of the server", async (t) => {
  const { proxy, locks } = await connect(t);
  for (const verb of ["plan", "start"]) {
    proxy.once(verb, rejectWith(501, "not_supported", { detail: "no jobs here" }));
    await assert.rejects(locks.once("unsupported", HOUR, never), { code: "not_supported", message: "no jobs here" });
  }
});

test("404 of a proxy is repeated, and a wrong path in the URL is not found", async (t) => {
  const { proxy, locks } = await connect(t);
  proxy.once("acquire", ({ response }) => response.writeHead(404).end('{"code":"not_found"}'));
  await locks.withLock("proxied", () => {});
  await assert.rejects(server.client(t, { url: `${server.url}/wrong` }).lock("a"), { code: "not_found" });
});
