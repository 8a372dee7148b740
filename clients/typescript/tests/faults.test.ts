import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import http from "node:http";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type ClientOptions, LockHeldError, LockLostError, OutcomeUnknownError } from "../src/index.js";
import { aborted, blockEventLoop, type Exchange, eventually, FaultProxy, refusingUrl, Server } from "./fixture.js";

const server = await Server.start();
const realNow = Date.now;
let suspendedMs = 0;
Date.now = () => realNow() + suspendedMs;

async function behindProxy(t: TestContext, options: ClientOptions = {}) {
  const proxy = await FaultProxy.start(t, server);
  return { proxy, locks: server.client(t, { url: proxy.url, ...options }) };
}

const ignore = () => {};
const failureOf = (call: Promise<unknown>) => call.then(() => assert.fail("the call has succeeded"), String);
const reject = ({ response }: Exchange) =>
  response.writeHead(503).end('{"type":"urn:tenure:unavailable","code":"unavailable","detail":"no leader"}');

// redis-semaphore, issue 9.
test("without the thread, a blocked event loop is a loss before any timer has run", async (t) => {
  const probes = [
    (signal: AbortSignal) => assert.ok(signal.aborted),
    (signal: AbortSignal) => assert.equal(signal.reason.reason, "unreachable"),
    (signal: AbortSignal) => assert.throws(() => signal.throwIfAborted(), LockLostError),
  ];
  const take = (number: number) =>
    server.client(t, { sessionTtl: 2000, renewInThread: false }).lock(`blocked/${number}`);
  const signals = (await Promise.all([0, 1, 2].map(take))).map((grant) => grant.signal);
  const grant = await take(3);
  const blocked = server.client(t, { sessionTtl: 2000, renewInThread: false }).withLock("blocked", () => {
    blockEventLoop(2000);
    for (const [index, probe] of probes.entries()) probe(signals[index] as AbortSignal);
    assert.equal(grant.isValid, false);
  });
  await assert.rejects(blocked, { name: "LockLostError", reason: "unreachable" });
});

// redis-semaphore, issue 24.
test("suspended machine reports the loss to a listener", async (t) => {
  const { signal } = await server.client(t, { sessionTtl: 600_000 }).lock("suspended");
  let isTold = false;
  signal.addEventListener("abort", () => (isTold = true));
  suspendedMs += 600_000;
  await eventually(() => isTold);
});

test("backward step of the wall clock does not extend the validity", async (t) => {
  const grant = await server.client(t, { sessionTtl: 600_000 }).lock("backward");
  suspendedMs -= 3_600_000;
  assert.ok(grant.isValid);
  suspendedMs += 600_000;
  assert.equal(grant.isValid, false);
});

// redis-semaphore, issue 175.
test("expired grant stays lost although its session lives on", async (t) => {
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000 });
  const grant = await locks.lock("gap");
  let hasExpired = false;
  // For each keep-alive, because a second one can overtake the first.
  proxy.faults.keepalive = async ({ execute }) => {
    const respond = await execute();
    if (!hasExpired) suspendedMs += 300_000;
    hasExpired = true;
    respond();
  };
  suspendedMs += 300_000;
  await eventually(() => hasExpired && proxy.sent("keepalive").length >= 2);
  const next = await locks.lock("after-gap");
  assert.deepEqual([grant.isValid, next.isValid, proxy.sent("sessions").length], [false, true, 1]);
  await assert.rejects(grant.release(), LockLostError);
  await server.waitUntilFree("gap");
});

// node-redlock, issue 309.
test("block that has lost its lock does not wait for the release", async (t) => {
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000, connectTimeout: 3_600_000 });
  proxy.faults.release = reject;
  const lost = locks.withLock("no-wait", () => (suspendedMs += 600_000));
  await assert.rejects(lost, LockLostError);
});

// node-redlock, issue 185.
test("loss in a block differs from a failed acquire, and names the operator", async (t) => {
  const broken = server.client(t, { sessionTtl: 600_000 }).withLock("broken", async ({ signal }) => {
    await server.break("broken");
    suspendedMs += 300_000;
    // Real time: the signal ends this sleep.
    await sleep(60_000, undefined, { signal });
  });
  await assert.rejects(broken, { name: "LockLostError", reason: "broken", by: "api-key", why: "test" });
});

test("release reports a break that no keep-alive has seen", async (t) => {
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000 });
  proxy.faults.wait = ignore;
  const broken = locks.withLock("unseen", () => server.break("unseen"));
  await assert.rejects(broken, { name: "LockLostError", reason: "broken" });
});

// redis-semaphore, pull request 206.
test("keep-alive that crosses a release reports no loss", async (t) => {
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000 });
  const grant = await locks.lock("crossing");
  const witness = await locks.lock("witness");
  const lost = [grant, witness].map(({ name, token }) => ({ name, token, reason: "broken" }));
  proxy.once("keepalive", async ({ response }) => {
    await grant.release();
    response.end(JSON.stringify({ valid_for: 594, lost }));
  });
  suspendedMs += 300_000;
  await aborted(witness.signal);
  assert.deepEqual([grant.loss, locks.warnings.filter((line) => line.includes("crossing"))], [undefined, []]);
});

test("grant that is broken before it arrives is not returned", async (t) => {
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000 });
  const witness = await locks.lock("early-witness");
  proxy.once("acquire", async ({ execute }) => {
    const respond = await execute();
    for (const name of ["early", witness.name]) await server.break(name);
    suspendedMs += 300_000;
    await aborted(witness.signal);
    respond();
  });
  const { token } = await locks.lock("early");
  assert.equal((await server.view("early")).holders[0]?.token, token);
});

test("waiter continues in a new session when its session is ended", async (t) => {
  const blocker = await server.client(t).lock("renewed");
  const locks = server.client(t);
  const grant = await locks.lock("ended");
  const waiter = locks.lock("renewed");
  await server.waitForQueue("renewed", 1);
  await server.call(`sessions/${(await server.view("ended")).holders[0]?.session}/end`, { reason: "test" });
  await aborted(grant.signal);
  assert.deepEqual([grant.loss?.reason, grant.loss?.why], ["session_ended", "test"]);
  await blocker.release();
  assert.ok((await waiter).isValid);
});

test("logger that fails harms no lock", async (t) => {
  const throwing = () => assert.fail("logger");
  for (const warn of [throwing, async () => throwing()]) {
    const locks = server.client(t, { sessionTtl: 600_000, logger: { warn } });
    const grants = [await locks.lock("logged/1"), await locks.lock("logged/2")];
    suspendedMs += 600_000;
    for (const grant of grants) await assert.rejects(grant.release(), LockLostError);
  }
});

test("acquire is unavailable if no server has executed it", async (t) => {
  const refused = server.client(t, { url: `${await refusingUrl(t, server)}#hunter2`, connectTimeout: 300 });
  // An attempt that is in flight at the limit rightly gives another error, so the calls are repeated.
  await eventually(async () => /^UnavailableError: .*ECONNREFUSED/.test(await failureOf(refused.tryLock("none"))));
  await eventually(() => refused.warnings.length > 0);
  assert.doesNotMatch(refused.warnings.join(), /hunter2/);
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000, connectTimeout: 2000 });
  proxy.faults.acquire = reject;
  await eventually(async () => /^UnavailableError: .*no leader/.test(await failureOf(locks.tryLock("none"))));
  await eventually(() => locks.warnings.length > 0);
  assert.equal(locks.warnings.length, 1);
});

test("warning of an outage is repeated only after a minute, even if other requests succeed", async (t) => {
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 3_600_000 });
  proxy.faults.wait = ignore;
  const counts = [];
  for (const laterMs of [0, 0, 61_000]) {
    suspendedMs += laterMs;
    let failures = 0;
    proxy.faults.acquire = async (exchange) => (failures++ < 2 ? reject(exchange) : (await exchange.execute())());
    await locks.withLock("warned", ignore);
    counts.push(locks.warnings.filter((line) => line.endsWith("no leader")).length);
  }
  assert.deepEqual(counts, [1, 1, 2]);
});

test("acquire is unknown if its responses are lost, and is cancelled", async (t) => {
  const { proxy, locks } = await behindProxy(t, { connectTimeout: 2000 });
  // Opens the session, which would otherwise count against the limit.
  await locks.lock("before-unknown");
  proxy.faults.acquire = async ({ execute, response }) => {
    await execute();
    response.writeHead(503).end("<html>upstream reset</html>");
  };
  await assert.rejects(locks.tryLock("unknown"), OutcomeUnknownError);
  await server.waitUntilFree("unknown");
});

test("unconfirmed release is unknown, and continues", async (t) => {
  const { proxy, locks } = await behindProxy(t, { connectTimeout: 100 });
  proxy.faults.release = ({ response }) => response.writeHead(500).end("<html>");
  await assert.rejects((await locks.lock("unconfirmed/1")).release(), OutcomeUnknownError);
  assert.equal(await locks.withLock("unconfirmed/2", () => "done"), "done");
  assert.ok(locks.warnings.includes("tenure: unconfirmed/2 may not be released"));
  proxy.faults.release = undefined;
  for (const number of [1, 2]) await server.waitUntilFree(`unconfirmed/${number}`);
});

test("wait that an outage has delayed ends at the caller's limit", async (t) => {
  await server.client(t).lock("delayed");
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 3_600_000 });
  proxy.once("acquire", (exchange) => {
    suspendedMs += 601_000;
    reject(exchange);
  });
  await assert.rejects(locks.lock("delayed", { wait: 600_000 }), LockHeldError);
  await server.waitForQueue("delayed", 0);
});

test("leader outlasts an outage that is longer than connectTimeout", async (t) => {
  const { proxy, locks } = await behindProxy(t, { connectTimeout: 1 });
  proxy.faults.sessions = (exchange) => {
    if (proxy.exchanges.length === 3) proxy.faults.sessions = undefined;
    reject(exchange);
  };
  await locks.lead("outage", ignore);
  // The client waits only a millisecond for the release, which then continues in the background.
  await eventually(() => proxy.sent("release").length > 0);
});

test("client moves to the next address, and keeps its path and headers", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const url = `${await refusingUrl(t, server)}, ${proxy.url}/tenure/`;
  await server.client(t, { url, headers: { "X-Team": "billing" } }).withLock("moved", ignore);
  const { request } = proxy.sent("acquire")[0] as Exchange;
  assert.match(String(request.url), /^\/tenure\/v1\/sessions\/[^/]+\/acquire$/);
  assert.equal(request.headers["x-team"], "billing");
});

test("idle connection that the server closes is no reason to move", async (t) => {
  const [first, second] = [await FaultProxy.start(t, server), await FaultProxy.start(t, server)];
  first.once("release", ({ response }) => response.destroy());
  await server.client(t, { url: `${first.url},${second.url}`, sessionTtl: 600_000 }).withLock("stale", ignore);
  assert.deepEqual([first.sent("release").length, second.exchanges.length], [2, 0]);
});

test("client that has never seen Tenure reports a redirect, but a campaign goes on", async (t) => {
  const { proxy, locks } = await behindProxy(t);
  proxy.faults.sessions = ({ response }) => response.writeHead(308, { location: "/login" }).end();
  const campaign = locks.lead("redirected", ignore);
  await assert.rejects(locks.lock("redirected"), { code: "http_308", message: /Location: \/login/ });
  proxy.faults.sessions = undefined;
  await campaign;
});

test("headers change, and stay if their function throws or hangs", async (t) => {
  let read: () => string | Promise<string> = () => "first";
  const { proxy, locks } = await behindProxy(t, { headers: async () => ({ "x-token": await read() }) });
  for (read of [() => "first", () => "second", () => assert.fail("expired"), () => new Promise<string>(ignore)]) {
    await locks.withLock("headers", ignore);
  }
  assert.equal(
    proxy
      .sent("release")
      .map(({ request }) => request.headers["x-token"])
      .join(),
    "first,second,second,second",
  );
});

test("forward proxy gets the whole URL and its password", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  await server.client(t, { proxy: proxy.url.replace("//", "//me:p%40ss@") }).withLock("forwarded", ignore);
  const { url, headers } = (proxy.sent("release")[0] as Exchange).request;
  assert.deepEqual([url, headers["proxy-authorization"]], [`${server.url}/v1/release`, `Basic ${btoa("me:p@ss")}`]);
});

test("caller's agent makes the connections, and new ones after a move", async (t) => {
  const proxy = await FaultProxy.start(t, server);
  const agent = new http.Agent({ keepAlive: true, localAddress: "127.0.0.2" });
  proxy.once("acquire", reject);
  await server.client(t, { url: proxy.url, agent }).withLock("own", ignore);
  const [first, second] = proxy.sent("acquire").map(({ request }) => request.socket);
  assert.deepEqual([second?.remoteAddress, first === second], ["127.0.0.2", false]);
  assert.throws(() => server.client(t, { agent: new http.Agent({ maxSockets: 1 }) }), /32 sockets/);
});

test("tracing sees a lock in its caller's context, and the session's wait outside", async (t) => {
  const trace = new AsyncLocalStorage<string>();
  const seen = new Set<string>();
  const { request } = http;
  t.mock.method(http, "request", (url: string, options: http.RequestOptions) => {
    if (trace.getStore()) seen.add(String(options.path?.split("/").at(-1)));
    return request(url, options);
  });
  await trace.run("caller", () => server.client(t).withLock("traced", ignore));
  assert.deepEqual([...seen], ["sessions", "acquire", "release"]);
});

test("block that its caller has stopped does not wait for a silent server", async (t) => {
  const { proxy, locks } = await behindProxy(t, { connectTimeout: 3_600_000 });
  const controller = new AbortController();
  proxy.faults.release = ignore;
  await locks.withLock("stopped", { signal: controller.signal }, () => controller.abort());
});

test("resume waits for the renewal of a session whose validity has ended", async (t) => {
  const handle = await (await server.client(t).lock("resumed/late")).handOver();
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000 });
  await locks.withLock("resumed/first", ignore);
  let hasResponded = false;
  proxy.faults.keepalive = async (exchange) => (hasResponded ? (await exchange.execute())() : reject(exchange));
  proxy.once("hand_over", async ({ execute }) => {
    (await execute())();
    hasResponded = true;
  });
  suspendedMs += 600_000;
  assert.ok((await locks.resume(handle)).isValid);
});

test("resume continues in a new session when its session is ended", async (t) => {
  const handle = await (await server.client(t).lock("resumed/again")).handOver();
  const { proxy, locks } = await behindProxy(t, { sessionTtl: 600_000 });
  proxy.faults.wait = ignore;
  const { holders } = await locks.withLock("resumed/before", () => server.view("resumed/before"));
  await server.call(`sessions/${holders[0]?.session}/end`, { reason: "test" });
  assert.ok((await locks.resume(handle)).isValid);
});

test("aborted call returns after its cancellation, or after a moment", async (t) => {
  const { proxy, locks } = await behindProxy(t);
  const blocker = await server.client(t).lock("given-up");
  const controller = new AbortController();
  const waiter = locks.lock("given-up", { signal: controller.signal });
  await server.waitForQueue("given-up", 1);
  const abortedAt = performance.now();
  controller.abort();
  await assert.rejects(waiter, { name: "AbortError" });
  assert.ok(proxy.exchanges.some(({ verb }) => verb === "release") || performance.now() - abortedAt > 200);
  await blocker.release();
});

test("release of several locks names none", async (t) => {
  const { proxy, locks } = await behindProxy(t);
  await locks.withLock(["several/1", "several/2"], ignore);
  assert.deepEqual(Object.keys((proxy.sent("release")[0] as Exchange).body), ["lease"]);
});
