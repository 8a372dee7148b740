import assert from "node:assert/strict";
import { test } from "node:test";
import { chain, expectAll, expectText, follow, openDashboard, rows } from "./browser.js";
import { eventually, startServer } from "./server.js";

test("a lock appears, is queued for and is released while the page is open", async (t) => {
  const server = await startServer(t);
  const page = await openDashboard(t, server.url);
  await expectText(page, "No lock is held");
  const first = await server.acquire("a", { note: "first" });
  await expectAll(rows(page, "Locks"), /^a first .* (9|10) min/);
  const { granted } = await server.enqueue("a", { note: "second" });
  await expectAll(rows(page, "Locks"), /1 waiting, longest .* next: second$/);
  await server.release(first);
  await expectAll(rows(page, "Locks"), /^a second (?!.*waiting)/);
  await server.release(await granted);
  await expectText(page, "No lock is held");
  await page.getByLabel("Show").selectOption("All, by name");
  await follow(page, "a");
  await expectAll(rows(page, "History"), /^second released/, /^first released/);
});

test("the expected wait comes from the history, unless the holder takes much longer", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.release(await server.acquire("delayed", { at_least: "150m" }));
  await server.enqueue("delayed");
  await server.release(await server.acquire("slow"));
  await server.acquire("slow");
  await server.enqueue("slow");
  const page = await openDashboard(t, `${server.url}/#lock?name=delayed`);
  await expectAll(rows(page, "Queue"), /about 2 h/);
  await expectAll(chain(page), /has no holder\. It is unavailable for 2 h/);
  await page.goto(`${server.url}/#lock?name=slow`);
  await expectAll(rows(page, "Queue"), /overdue usually \d/);
});

test("among 10,000 locks the longest wait is on top, and the others are on pages", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.acquireMany(10_000);
  await server.enqueue("bulk/09999");
  // Times in responses can be a second old.
  await eventually(async () => assert((await server.read("bulk/09999")).queue[0].waited > 2));
  // More than a page of locks that are before it by name and by the length of their queues.
  const names = Array.from({ length: 60 }, (_, index) => `bulk/00${100 + index}`);
  await Promise.all(names.map((name) => server.enqueue(name).then(() => server.enqueue(name))));
  const page = await openDashboard(t, server.url);
  await expectText(page, "10,000");
  await expectAll(rows(page, "Locks").first(), /^bulk\/09999/);
  assert.equal(await rows(page, "Locks").count(), 50);
  await follow(page, "All held locks, by name");
  await follow(page, "Next page");
  await expectAll(rows(page, "Locks").first(), /^bulk\/00050/);
  await page.getByLabel("Name begins with").fill(" bulk/00007 ");
  await expectAll(rows(page, "Locks"), /^bulk\/00007/);
  await page.reload();
  await expectAll(rows(page, "Locks"), /^bulk\/00007/);
});

test("the chain branches, follows owners without a session, and marks other tasks", async (t) => {
  const server = await startServer(t);
  const program = await server.openSession("program");
  await server.acquire("leaf", { note: "last" });
  await server.acquire("pool", { permits: 3, owner: "script" });
  await server.acquire("pool", { permits: 3, owner: "task-1", ...program });
  await server.acquire("pool", { permits: 3, owner: "busy" });
  await server.enqueue("leaf", { owner: "script" });
  await server.enqueue("leaf", { owner: "task-2", ...program });
  const page = await openDashboard(t, `${server.url}/#lock?name=pool`);
  await expectAll(
    chain(page),
    /^pool has 3 holders/,
    /by script .* This holder waits for leaf$/,
    /^leaf is held by last .* root/,
    /by program .* Another task in its session waits for leaf$/,
    /^leaf is shown above/,
    /by busy .* root/,
  );
});

test("a cycle has no root, and neither has a chain that is too long to read", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  const [one, two] = [await server.openSession("one"), await server.openSession("two")];
  await server.acquire("a", one);
  await server.acquire("b", two);
  await server.enqueue("b", one);
  await server.enqueue("a", { owner: "task", ...two });
  const page = await openDashboard(t, `${server.url}/#lock?name=a`);
  await expectAll(chain(page), /waits for b$/, /waits for a$/, /^a is shown above/);
  for (let number = 0; number <= 30; number++) {
    const client = await server.openSession("step");
    await server.acquire(`step-${number}`, client);
    if (number > 0) await server.enqueue(`step-${number - 1}`, client);
  }
  await page.goto(`${server.url}/#lock?name=step-30`);
  await expectAll(chain(page).last(), /^step-1 (?!.*root).* The search ends here/);
});

test("a link with an invalid name gets a message", async (t) => {
  const server = await startServer(t);
  const page = await openDashboard(t, `${server.url}/#lock?name=..`);
  await expectText(page, "“..” is not a valid name");
  await page.goto(`${server.url}/#session?id=s-7`);
  await expectText(page, "This session has ended");
});
