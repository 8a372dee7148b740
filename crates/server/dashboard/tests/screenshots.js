// Saves each view in `target/screenshots`, and one as `docs/dashboard.png`.

import { fileURLToPath } from "node:url";
import { openPage } from "./browser.js";
import { visitAppearances, visitViews } from "./example.js";
import { startCluster } from "./server.js";

const ROOT = fileURLToPath(new URL("../../../../", import.meta.url));
/** Down to the table of holders. */
const DOCS_CLIP = { x: 0, y: 0, width: 1100, height: 580 };

/** @type {(() => unknown)[]} */
const cleanups = [];
/** @type {import("./server.js").Scope} */
const scope = { after: (cleanup) => cleanups.push(cleanup) };
try {
  const [server] = await startCluster(scope);
  const page = await openPage(scope, server.url);
  for await (const view of visitViews(page, server)) {
    for await (const appearance of visitAppearances(page)) {
      const name = `${view}-${appearance}`;
      await page.screenshot({ path: `${ROOT}target/screenshots/${name}.png`, fullPage: view !== "dialog" });
      if (name === "lock-desktop-light") await page.screenshot({ path: `${ROOT}docs/dashboard.png`, clip: DOCS_CLIP });
    }
  }
} finally {
  for (const cleanup of cleanups) await cleanup();
}
