import assert from "node:assert/strict";
import { test } from "node:test";
import axe from "axe-core";
import { expectAll, expectText, openPage, rows } from "./browser.js";
import { visitAppearances, visitViews } from "./example.js";
import { KEY, startCluster, startServer } from "./server.js";

test("every view passes axe and fits the screen, in both color schemes and on a phone", async (t) => {
  const [server] = await startCluster(t);
  const page = await openPage(t, server.url);
  await page.evaluate(axe.source);
  for await (const view of visitViews(page, server)) {
    for await (const appearance of visitAppearances(page)) {
      // Colors do not depend on the width.
      if (appearance === "phone-light" || appearance === "desktop-dark") continue;
      /** @type {axe.Result[]} */
      const violations = await page.evaluate(
        "axe.run({ resultTypes: ['violations'] }).then((found) => found.violations)",
      );
      const found = violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`);
      assert.deepEqual(found, [], `${view}, ${appearance}: ${found}`);
      assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${view}, ${appearance}`);
    }
  }
});

test("the keyboard alone finds and breaks a lock, and updates keep the focus", async (t) => {
  const server = await startServer(t);
  for (const name of ["job/a", "job/b", "other"]) await server.acquire(name);
  const page = await openPage(t, server.url);
  const { keyboard } = page;
  await page.getByLabel("API key").waitFor();
  await keyboard.type(`${KEY}\n`);
  await rows(page, "Locks").first().waitFor();
  await keyboard.type("/job/");
  await expectAll(rows(page, "Locks"), /^job\/a/, /^job\/b/);
  for (const key of ["Tab", "Tab"]) await keyboard.press(key);
  await server.acquire("job/0");
  await server.enqueue("job/b");
  await expectAll(rows(page, "Locks"), /^job\/0/, /^job\/a/, /^job\/b.* 1 waiting/);
  await expectAll(page.locator(":focus"), /^job\/b$/);
  await keyboard.press("Enter");
  await rows(page, "Holders").waitFor();
  for (const key of ["Tab", "Tab", "Tab", "Enter", "Escape"]) await keyboard.press(key);
  await expectAll(page.locator(":focus"), /^Break…$/);
  await keyboard.type("\nhost died\n");
  await expectText(page, "The next waiter now holds job/b");
});
