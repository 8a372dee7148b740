import { test } from "node:test";
import { chain, expectAll, expectText, follow, openDashboard, press, rows } from "./browser.js";
import { startServer } from "./server.js";

test("a lock appears, is queued for and is released while the page is open", async (t) => {
  const server = await startServer(t);
  const page = await openDashboard(t, server.url);
  await expectText(page, "No lock is held");
  const first = await server.acquire("a", { note: "first" });
  await expectAll(rows(page, "Locks"), /^a first \d+ m?s$/);
  const { granted } = await server.enqueue("a", { note: "second" });
  await expectAll(rows(page, "Longest waits"), /^a first .* 1 waiting, longest \d+ m?s$/);
  await server.release(first);
  await expectAll(rows(page, "Locks"), /^a second (?!.*waiting)/);
  await server.release(await granted);
  await expectAll(rows(page, "Locks"), /^a free$/);
  await follow(page, "a");
  await expectAll(rows(page, "History"), /^second released/, /^first released/);
});

test("the expected wait comes from the history, unless the holder takes much longer", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.release(await server.acquire("delayed", { at_least: "150m" }));
  await server.enqueue("delayed");
  await server.release(await server.acquire("slow"));
  await server.acquire("slow");
  await server.enqueue("slow", { wait: "24h" });
  const page = await openDashboard(t, `${server.url}/#lock?name=delayed`);
  await expectAll(rows(page, "Queue"), /about 2 h/);
  await expectAll(chain(page), /has no holder/);
  await expectText(page, /It is unavailable for 2\sh/);
  await page.goto(`${server.url}/#lock?name=slow`);
  await expectAll(rows(page, "Queue"), / never unknown holder is overdue$/);
});

test("the chain follows nested commands, and the dialog for a holder that waits names the root", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await server.acquire("db/schema", { note: "migrate" });
  const ledger = await server.acquire("ledger", await server.openSession("close-month"));
  await server.enqueue("db/schema", { ...(await server.openSession("inner")), under: ledger.lease });
  const payments = await server.acquire("payments", await server.openSession("settle"));
  await server.enqueue("ledger", { ...(await server.openSession("inner")), under: payments.lease });
  await server.enqueue("payments");
  const page = await openDashboard(t, server.url);
  await expectAll(rows(page, "Longest waits").last(), /^payments settle chain root: migrate, which holds db\/schema/);
  await follow(page, "payments");
  await expectAll(
    chain(page),
    /^payments is held by settle (?!.*root).* A command that it started waits for ledger$/,
    /^ledger is held by close-month (?!.*root).* waits for db\/schema$/,
    /^db\/schema is held by migrate .* root/,
  );
  await expectAll(rows(page, "Holders"), /^settle waits for ledger/);
  await press(page, "Break");
  const dialog = page.getByRole("dialog");
  await expectAll(dialog, /itself waits for ledger\. The root of the chain is migrate, which holds db\/schema\./);
  await dialog.getByRole("link", { name: "db/schema" }).click();
  await press(page, "Break: migrate");
  await expectAll(dialog, /^Break db\/schema(?!.*itself waits)/);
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
  await press(page, "Break: program");
  await expectAll(page.getByRole("dialog"), /may wait for leaf\. The root of the chain is last, which holds leaf\./);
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
  await expectAll(chain(page).last(), /^step-1 (?!.*root).* Not followed/);
});

test("a link with an invalid name gets a message", async (t) => {
  const server = await startServer(t);
  const page = await openDashboard(t, `${server.url}/#lock?name=..`);
  await expectText(page, "“..” is not a valid name");
  await page.goto(`${server.url}/#lock?name=misspelled`);
  await expectText(page, "The server knows no lock with this name");
  await page.goto(`${server.url}/#session?id=s-7`);
  await expectText(page, "This session has ended");
});
