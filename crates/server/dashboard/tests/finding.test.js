import assert from "node:assert/strict";
import { test } from "node:test";
import { expectAll, expectText, follow, openDashboard, press, rows, tiles } from "./browser.js";
import { eventually, startServer } from "./server.js";

/** @import { Page } from "playwright-core" */

/** Counts the requests for a path while the page updates twice. @param {Page} page @param {string} path */
async function countReads(page, path) {
  let count = 0;
  page.on("request", (request) => {
    if (request.url().includes(path)) count++;
  });
  for (let update = 0; update < 2; update++) await page.waitForRequest("**/readyz");
  return count;
}

test("10,000 locks are one folder, and the longest wait among them is on top", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.acquireMany(10_000);
  await server.acquire("deploy/prod");
  await server.enqueue("bulk/09999");
  // Times in responses can be a second old.
  await eventually(async () => assert((await server.read("bulk/09999")).queue[0].waited > 1));
  // More than a page of locks that are before it by name and by the length of their queues.
  const names = Array.from({ length: 60 }, (_, index) => `bulk/00${100 + index}`);
  await Promise.all(names.map((name) => server.enqueue(name).then(() => server.enqueue(name))));
  const page = await openDashboard(t, server.url);
  await expectAll(tiles(page), /^10,001$/, /^61$/, /^121$/, /s$/);
  await expectAll(rows(page, "Locks"), /^bulk\/ folder 10,000 locks, 10,000 held 121 waiting$/, /^deploy\/prod/);
  await expectAll(rows(page, "Longest waits"), /^bulk\/09999/, /./, /./, /./, /./);
  await follow(page, "More locks with waiters");
  await expectText(page, "These are the first 50 of 61");
  await follow(page, "Overview");
  await follow(page, "bulk/");
  await follow(page, "Next page");
  await expectAll(rows(page, "Locks").first(), /^bulk\/00050/);
  await page.getByLabel("Search").fill(" 00007 ");
  await expectAll(rows(page, "Locks"), /^bulk\/00007/);
  await page.reload();
  await expectAll(rows(page, "Locks"), /^bulk\/00007/);
});

test("the search finds parts of names, holders, hosts and keys, also in folders", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.acquire("deploy/prod", { note: "ci@runner7:12 release" });
  for (const name of ["1", "2", "3", "4"]) await server.acquire(`shop:eu/${name}`, { note: "app@Web3:9 cart" });
  await server.acquire("shop:eu/5", { note: "app@web4:9 cart" });
  const page = await openDashboard(t, server.url);
  for (const [search, found] of /** @type {[string, RegExp[]][]} */ ([
    ["PROD", [/^deploy\/prod/]],
    [(await server.read("deploy/prod")).holders[0].key, [/^deploy\/prod/, /^shop:eu\/ folder 5 locks/]],
    ["web3", [/^shop:eu\/ folder 4 locks/]],
  ])) {
    await page.getByLabel("Search").fill(search);
    await expectAll(rows(page, "Locks"), ...found);
  }
  await follow(page, "shop:eu/");
  await expectAll(rows(page, "Locks"), /eu\/1/, /eu\/2/, /eu\/3/, /eu\/4/);
  const folders = page.getByRole("navigation", { name: "Folders" }).getByRole("link");
  await expectAll(folders, /^All locks$/, /^shop:$/, /^eu\/$/);
  await page.getByLabel("Search").fill("runner7");
  await expectText(page, "No name, holder or waiter matches “runner7”");
  await follow(page, "All locks");
  await expectAll(rows(page, "Locks"), /^deploy\/prod/);
});

test("a slow search is not repeated with each update", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.acquire("a");
  const page = await openDashboard(t, `${server.url}/#server`);
  // The read takes a minute on the page's clock.
  await page.route("**/v1/folders?*", async (route) => {
    await page.evaluate(() => {
      const now = performance.now.bind(performance);
      performance.now = () => now() + 60_000;
    });
    await route.continue();
  });
  await page.goto(`${server.url}/#locks?search=a`);
  await expectText(page, "Large and slow lists are updated less often");
  assert.equal(await countReads(page, "/v1/folders"), 0);
});

test("a session has its true count of locks, and its long list is not read with each update", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  const { session } = await server.openSession("importer");
  await server.acquireMany(1250, { session }, "x".repeat(400));
  const page = await openDashboard(t, `${server.url}/#sessions`);
  await expectAll(rows(page, "Sessions"), /and 1,247 more/);
  assert.equal(await countReads(page, "/v1/sessions"), 0);
  await follow(page, "s-1");
  await expectText(page, "and 250 more");
  await press(page, "End session");
  await expectAll(page.getByRole("dialog"), /now 1,250 locks/);
});

test("the filter of sessions says where it stopped, and continues there", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  for (const host of ["db1", "web1", "db2", "db3", "db4", "web2"]) await server.openSession(`app@${host}`);
  await server.acquire("Webshop", await server.openSession("app@db5"));
  const page = await openDashboard(t, `${server.url}/#sessions`);
  // Pages of one session, instead of thousands of sessions.
  await page.route("**/v1/sessions?*limit=1000*", (route) =>
    route.continue({ url: route.request().url().replace("limit=1000", "limit=1") }),
  );
  await page.getByLabel("Search").fill("WEB");
  await expectAll(rows(page, "Sessions"), /web1/);
  await expectText(page, "Only 5 sessions were searched");
  await follow(page, "Search the following sessions");
  await expectAll(rows(page, "Sessions"), /web2/, /Webshop/);
  assert.equal(await page.getByText("were searched").count(), 0);
});
