import assert from "node:assert/strict";
import { test } from "node:test";
import { expectAll, expectText, follow, openDashboard, press, rows } from "./browser.js";
import { eventually, startServer } from "./server.js";

test("changes appear once and in order, also after a pause", async (t) => {
  const server = await startServer(t);
  const page = await openDashboard(t, `${server.url}/#changes?prefix=a`);
  await expectText(page, "Waiting for changes");
  await server.acquire("other");
  const grant = await server.acquire("a");
  await expectAll(rows(page, "Changes"), /^a granted/);
  const closed = page.waitForEvent("requestfailed", (request) => request.url().includes("/v1/changes"));
  await press(page, "Pause updates");
  await closed;
  await server.release(grant);
  await press(page, "Resume updates");
  await expectAll(rows(page, "Changes"), /^a released/, /^a granted/);
  await page.getByLabel("Show").selectOption("Rows");
  await expectText(page, "Waiting for changes");
  await server.createRow("ports", "a1", {});
  await expectAll(rows(page, "Changes"), /^a1 table ports create/);
});

test("changes open with the recent past and the server's times, whatever the browser's clock says", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.release(await server.acquire("early"));
  const page = await openDashboard(t, `${server.url}/#server`);
  await page.clock.setFixedTime("2001-02-03");
  await follow(page, "Changes");
  await expectAll(rows(page, "Changes"), /^early released .* \w{3} \d+, \d\d:\d\d:\d\d$/, /^early granted/);
  const { changes } = await server.request("GET", "/v1/changes?after=0", undefined, { Accept: "application/json" });
  assert.equal(await page.locator("time").last().getAttribute("datetime"), changes[0].at);
  await server.acquireMany(10_000);
  const second = Math.floor(Date.now() / 1000);
  // Changes of the present second are left to the stream.
  await eventually(() => assert(Date.now() / 1000 > second + 1));
  /** For each attempt to read from a time, the number of its requests. @type {number[]} */
  const attempts = [];
  page.on("request", (request) => {
    const after = new URL(request.url()).searchParams.get("after");
    if (after) attempts.push(after.endsWith("Z") ? 1 : (attempts.pop() ?? 0) + 1);
  });
  // The search has a time limit, which a slow machine would reach.
  await page.addInitScript(() => {
    performance.now = () => 0;
  });
  await page.reload();
  await expectText(page, "Earlier changes are not shown");
  assert.match(await rows(page, "Changes").first().innerText(), /^bulk\/09999/);
  assert.match(await rows(page, "Changes").last().innerText(), /^bulk\/09800/);
  assert(Math.max(...attempts) < 8, `requests of each attempt: ${attempts}`);
});

test("too many changes are skipped, and the list says so", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  const page = await openDashboard(t, `${server.url}/#changes`);
  await expectText(page, "Waiting for changes");
  await server.acquire("first");
  await expectAll(rows(page, "Changes"), /^first/);
  await press(page, "Pause updates");
  await server.acquireMany(5000);
  await press(page, "Resume updates");
  await expectText(page, "Changes can be missing here");
  assert.equal(await rows(page, "Changes").count(), 200);
  await server.acquire("last");
  await expectAll(rows(page, "Changes").first(), /^last granted/);
});
