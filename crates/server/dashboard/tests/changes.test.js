import assert from "node:assert/strict";
import { test } from "node:test";
import { expectAll, expectText, openDashboard, press, rows } from "./browser.js";
import { startServer } from "./server.js";

test("changes appear once and in order, also after a pause", async (t) => {
  const server = await startServer(t);
  const page = await openDashboard(t, `${server.url}/#changes?prefix=a`);
  await expectText(page, "Waiting for changes");
  await server.acquire("other");
  const grant = await server.acquire("a");
  await expectAll(rows(page, "Changes"), /^a granted/);
  const closed = page.waitForEvent("requestfailed", (request) => request.url().includes("/v1/changes"));
  await press(page, "Pause");
  await closed;
  await server.release(grant);
  await press(page, "Resume");
  await expectAll(rows(page, "Changes"), /^a released/, /^a granted/);
  await page.getByLabel("Show").selectOption("Rows");
  await expectText(page, "Waiting for changes");
  await server.request("PUT", "/v1/tables/ports/rows/a1", {}, { "If-None-Match": "*" });
  await expectAll(rows(page, "Changes"), /^a1 table ports create/);
});

test("too many changes are skipped, and the list says so", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  const page = await openDashboard(t, `${server.url}/#changes`);
  await expectText(page, "Waiting for changes");
  await server.acquire("first");
  await expectAll(rows(page, "Changes"), /^first/);
  await press(page, "Pause");
  await server.acquireMany(5000);
  await press(page, "Resume");
  await expectText(page, "Changes can be missing here");
  assert.equal(await rows(page, "Changes").count(), 200);
  await server.acquire("last");
  await expectAll(rows(page, "Changes").first(), /^last granted/);
});
