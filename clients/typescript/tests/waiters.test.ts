import assert from "node:assert/strict";
import { subscribe } from "node:diagnostics_channel";
import { getEventListeners } from "node:events";
import type { ClientRequest } from "node:http";
import type { Socket } from "node:net";
import { test } from "node:test";
import { eventually, Server } from "./fixture.js";

/** Several at a time, so that the test does not take 10,000 round trips. */
const permits = 50;

test("ten thousand waiters on one signal send nothing, and are served in order on few connections", async (t) => {
  const server = await Server.start();
  const verbs: unknown[] = [];
  const connections = { open: 0, most: 0 };
  subscribe("http.client.request.start", (message) =>
    verbs.push((message as { request: ClientRequest }).request.path.split("/").at(-1)),
  );
  subscribe("net.client.socket", (message) => {
    connections.most = Math.max(connections.most, ++connections.open);
    (message as { socket: Socket }).socket.on("close", () => connections.open--);
  });
  const locks = server.client(t, { sessionTtl: 3_600_000, connectTimeout: 120_000 });
  const { signal } = new AbortController();
  const blocker = await locks.lock("line", { permits, weight: permits });
  const waiters = Array.from({ length: 10_000 }, () =>
    locks.withLock("line", { signal, permits }, ({ token }) => token),
  );
  // It is sent after the waiters.
  assert.equal(await locks.tryLock("line", { permits }), null);

  verbs.length = 0;
  await eventually(() => verbs.length >= 2);
  assert.deepEqual(new Set(verbs), new Set(["wait"]));

  await blocker.release();
  const tokens = await Promise.all(waiters);
  assert.deepEqual(
    tokens,
    tokens.toSorted((a, b) => a - b),
  );
  assert.ok(connections.most > 0 && connections.most <= 36, `${connections.most} connections`);
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});
