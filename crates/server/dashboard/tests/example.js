// Example data, and a visit of every view with it.

import { enterKey, expectText, follow, press, rows } from "./browser.js";
import { KEY } from "./server.js";

/** @import { Page } from "playwright-core" */
/** @import { Server } from "./server.js" */

/** `payments/42` waits for `billing/ledger`, which waits for `db/schema`. @param {Server} server */
export async function createChain(server) {
  const settle = await server.openSession("pay@db3:4182 settle.sh");
  const close = await server.openSession("billing@db1:977 close-month");
  await server.acquire("db/schema", await server.openSession("deploy@ci2:310 migrate"));
  await server.acquire("billing/ledger", close);
  await server.acquire("payments/42", settle);
  await server.enqueue("payments/42", await server.openSession("app@web2:88 refunds"));
  await server.enqueue("billing/ledger", settle);
  await server.enqueue("db/schema", close);
}

/** @param {Server} server */
async function createLocks(server) {
  await server.release(await server.acquire("payments/42", { note: "app@web1:91 refunds" }));
  const { token } = await server.acquire("payments/42", { note: "pay@db2:2210 settle.sh" });
  await server.request("POST", "/v1/locks/payments/42/break", { token, reason: "host died" });
  await createChain(server);
  await server.enqueue("payments/42", { note: "app@web1:91 refunds" });
  for (const note of ["train-a", "train-b", "evaluate"]) await server.acquire("gpu", { note, permits: 4 });
  await server.release(await server.acquire("reports/nightly", { at_least: "2h" }));
  await server.enqueue("reports/nightly", { note: "cron@app1:5120 report" });
  await server.acquire(`cache/${"9f86d081884c7d65".repeat(4)}`, { note: "build 5531", mode: "shared" });
  await server.acquire("deploy/prod", { note: "release 2.14" });
  await server.request("POST", "/v1/locks/deploy/prod/recall", { within: "5m", reason: "hotfix" });
}

/** Yields the name of each view while the page shows it. @param {Page} page @param {Server} server a node of a cluster */
export async function* visitViews(page, server) {
  await page.getByLabel("API key").waitFor();
  yield "sign-in";
  await enterKey(page, KEY);
  await expectText(page, "No lock is held");
  yield "empty";
  await follow(page, "Changes");
  await expectText(page, "Waiting for changes");
  await createLocks(server);
  await expectText(page, "hotfix");
  yield "changes";
  for (const [view, link, table] of [
    ["server", "Server", "Nodes"],
    ["sessions", "Sessions", "Sessions"],
    ["session", "s-1", "Grants"],
    ["locks", "Locks", "Locks"],
    ["lock", "payments/42", "History"],
  ]) {
    await follow(page, link);
    await rows(page, table).first().waitFor();
    yield view;
  }
  await press(page, "Break");
  yield "dialog";
  await press(page, "Cancel");
  await server.kill();
  await expectText(page, "Offline");
  yield "offline";
}

/** Yields the name of each color scheme and width while the page has it. @param {Page} page */
export async function* visitAppearances(page) {
  for (const [device, width] of Object.entries({ phone: 360, desktop: 1100 })) {
    for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
      await page.setViewportSize({ width, height: 680 });
      await page.emulateMedia({ colorScheme });
      yield `${device}-${colorScheme}`;
    }
  }
}
