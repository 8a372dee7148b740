// Operates the dashboard in Chromium.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { basename, delimiter, join } from "node:path";
import { chromium } from "playwright-core";
import { eventually, KEY, WAIT_MS_MAX } from "./server.js";

/** @import { BrowserContextOptions, Locator, Page } from "playwright-core" */
/** @import { Scope } from "./server.js" */

/**
 * Opens a URL in a new browser. The scope fails after an uncaught error, a violation of the content security policy, a
 * request to another origin, or one with the key in its URL.
 * @param {Scope} scope
 * @param {string} url
 * @param {BrowserContextOptions} [options]
 */
export async function openPage(scope, url, options) {
  const executablePath = process.env.PATH?.split(delimiter)
    .map((path) => join(path, "chromium"))
    .find(existsSync);
  assert(executablePath, "chromium is not in PATH");
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu"] });
  /** @type {string[]} */
  const problems = [];
  scope.after(async () => {
    await browser.close();
    assert.deepEqual(problems, []);
  });
  const page = await browser.newPage(options);
  page.setDefaultTimeout(WAIT_MS_MAX);
  page.on("pageerror", (error) => problems.push(error.message));
  page.on(
    "console",
    (message) => /Content.Security.Policy|Trusted/.test(message.text()) && problems.push(message.text()),
  );
  page.on("request", (request) => {
    const target = new URL(request.url());
    if (target.origin !== new URL(url).origin || target.href.includes(KEY)) problems.push(target.href);
  });
  if (process.env.TENURE_PAGE_DIRECTORY) await serveFromDisk(page, process.env.TENURE_PAGE_DIRECTORY);
  await page.goto(url);
  return page;
}

/**
 * Replaces the files that the program contains, so that a change of the page needs no build.
 * @param {Page} page
 * @param {string} directory
 */
async function serveFromDisk(page, directory) {
  await page.route(
    (url) => url.pathname === "/",
    // The headers are the server's, with its content security policy.
    async (route) => route.fulfill({ response: await route.fetch(), path: join(directory, "index.html") }),
  );
  await page.route("**/dashboard/*", (route) =>
    route.fulfill({ path: join(directory, basename(route.request().url())) }),
  );
}

/** Opens a URL and signs in. @param {Scope} scope @param {string} url */
export async function openDashboard(scope, url, key = KEY) {
  const page = await openPage(scope, url);
  await enterKey(page, key);
  await page.getByRole("navigation", { name: "Views" }).waitFor();
  return page;
}

/** @param {Page} page @param {string} key */
export async function enterKey(page, key) {
  await page.getByLabel("API key").fill(key);
  await page.keyboard.press("Enter");
}

/** @param {Page} page @param {string} name of a link */
export function follow(page, name) {
  return page.getByRole("link", { name, exact: true }).first().click();
}

/** @param {Page} page @param {string} name the start of a button's name */
export function press(page, name) {
  return page
    .getByRole("button", { name: new RegExp(`^${name}`) })
    .first()
    .click();
}

/** Submits the open dialog. @param {Page} page @param {string} reason */
export async function confirm(page, reason) {
  await page.getByRole("textbox", { name: "Reason" }).fill(reason);
  await page.keyboard.press("Enter");
}

/** @param {Page} page @param {string} name of a table */
export function rows(page, name) {
  return page.getByRole("table", { name, exact: true }).locator("tbody tr");
}

/** @param {Page} page */
export function chain(page) {
  return page.getByRole("list", { name: "Wait chain" }).getByRole("listitem");
}

/** The values of the figures on top of a view. @param {Page} page */
export function tiles(page) {
  return page.locator(".figures dd");
}

/** Waits until the text is visible. @param {Page} page @param {string | RegExp} text */
export function expectText(page, text) {
  return page.getByText(text).first().waitFor();
}

/** Waits until there is one element for each pattern, in this order. @param {Locator} elements @param {RegExp[]} patterns */
export function expectAll(elements, ...patterns) {
  return eventually(async () => {
    const texts = (await elements.allInnerTexts()).map((text) => text.replace(/\s+/g, " ").trim());
    assert.equal(texts.length, patterns.length, texts.join("\n"));
    for (const [index, pattern] of patterns.entries()) assert.match(texts[index], pattern);
  });
}
