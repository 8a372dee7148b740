// Saves each view in `target/screenshots`, and the timeline of an incident as `docs/dashboard.png`.

import { fileURLToPath } from "node:url";
import { enterKey, openPage } from "./browser.js";
import { visitAppearances, visitViews } from "./example.js";
import { playScene, visitTimeline } from "./scene.js";
import { KEY, startCluster } from "./server.js";

/** @import { Page } from "playwright-core" */

const ROOT = fileURLToPath(new URL("../../../../", import.meta.url));
/** Tall enough that the details cover no lane. */
const DOCS_VIEWPORT = { width: 1200, height: 1100 };
const SCENE_STEP_SECONDS = 3;

/** @type {(() => unknown)[]} */
const cleanups = [];
/** @type {import("./server.js").Scope} */
const scope = { after: (cleanup) => cleanups.push(cleanup) };
try {
  await saveViews();
  await saveTimeline();
} finally {
  for (const cleanup of cleanups) await cleanup();
}

async function saveViews() {
  const [server] = await startCluster(scope);
  const page = await openPage(scope, server.url);
  for await (const view of visitViews(page, server)) await saveAppearances(page, view);
}

async function saveTimeline() {
  const [server] = await startCluster(scope);
  await playScene(scope, server, SCENE_STEP_SECONDS);
  const page = await openPage(scope, `${server.url}/#timeline`);
  await enterKey(page, KEY);
  for await (const view of visitTimeline(page)) {
    if (view === "timeline-grant") await saveForDocs(page);
    await saveAppearances(page, view);
  }
}

/** @param {Page} page @param {string} view */
async function saveAppearances(page, view) {
  for await (const appearance of visitAppearances(page)) {
    // In a picture of the full page, sticky elements would be in the middle.
    const size = await page.evaluate(() => ({ width: innerWidth, height: document.documentElement.scrollHeight }));
    if (view !== "dialog") await page.setViewportSize(size);
    await nextFrames(page);
    await page.screenshot({ path: `${ROOT}target/screenshots/${view}-${appearance}.png` });
  }
}

/** Down to the end of the details. @param {Page} page */
async function saveForDocs(page) {
  await page.setViewportSize(DOCS_VIEWPORT);
  await page.mouse.move(0, 0);
  await nextFrames(page);
  const bottom = await page
    .getByRole("region", { name: "Details" })
    .evaluate((details) => details.getBoundingClientRect().bottom);
  const clip = { x: 0, y: 0, width: DOCS_VIEWPORT.width, height: bottom + 8 };
  await page.screenshot({ path: `${ROOT}docs/dashboard.png`, clip });
}

/** The timeline is drawn again in the frame after a change of size. @param {Page} page */
function nextFrames(page) {
  return page.evaluate(async () => {
    for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame);
  });
}
