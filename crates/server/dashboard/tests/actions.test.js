import assert from "node:assert/strict";
import { test } from "node:test";
import { confirm, expectAll, expectText, openDashboard, press, rows } from "./browser.js";
import { startServer } from "./server.js";

for (const verb of ["Break", "Recall"]) {
  test(`${verb} with a stale token changes nothing`, async (t) => {
    const server = await startServer(t);
    const first = await server.acquire("a", { note: "first" });
    const { granted } = await server.enqueue("a", { note: "second" });
    const page = await openDashboard(t, `${server.url}/#lock?name=a`);
    await press(page, verb);
    await server.release(first);
    await expectAll(rows(page, "Holders"), /^second/);
    await confirm(page, "too late");
    await expectText(page, /Nothing was changed: .* had already ended/);
    const [holder] = (await server.read("a")).holders;
    assert.equal(holder.token, (await granted).token);
    assert(!holder.recall);
  });
}

test("a recall needs a reason and a valid time", async (t) => {
  const server = await startServer(t);
  await server.acquire("a");
  const page = await openDashboard(t, `${server.url}/#lock?name=a`);
  await press(page, "Recall");
  await confirm(page, "  ");
  await expectText(page, "Enter a reason");
  await page.getByLabel("Release within").fill("soon");
  await confirm(page, "hotfix");
  await expectAll(page.getByRole("dialog").getByRole("alert"), /"soon", expected a duration.*1d\. Nothing was changed/);
  await page.getByLabel("Release within").fill("5 min");
  await confirm(page, "hotfix");
  await expectAll(rows(page, "Holders"), /recalled, [45] min.*: hotfix/);
});

test("ending a session releases its locks only", async (t) => {
  const server = await startServer(t);
  await server.acquire("a", await server.openSession("healthy"));
  await server.acquire("b", await server.openSession("stuck"));
  const page = await openDashboard(t, `${server.url}/#sessions`);
  await press(page, "End session: stuck");
  await expectAll(page.getByRole("dialog"), /now 1 lock \(b\), 0 waits/);
  await confirm(page, "host died");
  await expectText(page, "1 lock released");
  await expectAll(rows(page, "Sessions"), /healthy/);
  assert.equal((await server.read("b")).history[0].why, "host died");
});

test("an action without a response has an unknown outcome, and can be repeated", async (t) => {
  const server = await startServer(t);
  await server.acquire("a");
  const page = await openDashboard(t, `${server.url}/#lock?name=a`);
  await press(page, "Break");
  await server.kill();
  await confirm(page, "host died");
  await expectText(page, "The outcome is unknown");
  await server.start();
  await confirm(page, "host died");
  await expectText(page, "The grant was broken");
});
