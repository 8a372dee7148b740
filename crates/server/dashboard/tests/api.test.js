import assert from "node:assert/strict";
import { test } from "node:test";
import { apiKey, get } from "../page/api.js";

test("a response can take any time, but cannot stop for long", async (t) => {
  let pauseMs = 10_000;
  t.mock.timers.enable();
  t.mock.method(apiKey, "get", () => null);
  t.mock.method(globalThis, "fetch", async (/** @type {string} */ _path, /** @type {RequestInit} */ { signal }) => {
    const bytes = [...new TextEncoder().encode('"größe"')];
    const pull = (/** @type {ReadableStreamDefaultController} */ body) => {
      t.mock.timers.tick(pauseMs);
      signal?.throwIfAborted();
      if (bytes.length === 0) body.close();
      else body.enqueue(Uint8Array.from(bytes.splice(0, 1)));
    };
    return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }));
  });
  assert.equal(await get("v1/locks"), "größe");
  pauseMs = 20_000;
  await assert.rejects(get("v1/locks"), { status: 0 });
});
