import assert from "node:assert/strict";
import { test } from "node:test";
import { expectAll, expectText, follow, openDashboard, rows } from "./browser.js";
import { createResources } from "./example.js";
import { KEY, startServer } from "./server.js";

test("rows are on pages, and long numbers in values stay exact", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  for (let number = 100; number <= 150; number++) await server.createRow("ports", `p${number}`, { number });
  const headers = { Authorization: `Bearer ${KEY}`, "Content-Type": "application/json", "If-None-Match": "*" };
  const body = `{"id":9007199254740993,"text":"${"x".repeat(200_000)}"}`;
  await fetch(`${server.url}/v1/tables/ports/rows/q%2F1`, { method: "PUT", headers, body });
  const page = await openDashboard(t, `${server.url}/#tables`);
  await expectAll(rows(page, "Tables"), /^ports 52$/);
  await follow(page, "ports");
  await follow(page, "Next page");
  await expectAll(rows(page, "Rows"), /^p150 {"number":150}/, /^q\/1 {"id":9007199254740993,"text":"x+… \d+$/);
  await follow(page, "q/1");
  await expectText(page, '"id": 9007199254740993');
  await expectText(page, /first 100,000 of 200,0\d\d characters/);
  await page.goBack();
  await page.getByLabel("Key begins with").fill("p107");
  await expectAll(rows(page, "Rows"), /^p107/);
});

test("a resource that is stuck in BUILD is on top, and marked if it is orphaned", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await createResources(server);
  const page = await openDashboard(t, `${server.url}/#resources`);
  await expectAll(rows(page, "Kinds"), /^vm 4$/);
  await follow(page, "vm");
  await expectAll(rows(page, "In progress"), /^web-7 BUILD orphaned session s-\w+ has ended/, /^db-1 UPDATING s-/);
  await page.getByLabel("Show").selectOption("ERROR");
  await expectAll(rows(page, "Resources"), /^web-2 ERROR no host has room/);
  await page.getByLabel("Show").selectOption("UPDATING");
  await follow(page, "db-1");
  await expectAll(page.locator("pre"), /"cores": 8/, /"cores": 2/);
});

test("the consumer that lags most is on top, also if its name is on a later page", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.createConsumer("search-index");
  await server.acquire("a");
  for (let number = 100; number < 150; number++) await server.createConsumer(`agent-${number}`);
  const page = await openDashboard(t, `${server.url}/#consumers`);
  await expectAll(rows(page, "Consumers").first(), /^search-index behind \d+ m?s/);
  await follow(page, "Next page");
  await expectAll(rows(page, "Consumers"), /^agent-149 current/);
  assert.equal(await page.getByRole("link", { name: "Next page" }).count(), 0);
});
