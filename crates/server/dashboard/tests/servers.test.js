import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { chain, confirm, expectAll, expectText, follow, openDashboard, press, rows } from "./browser.js";
import { createChain } from "./example.js";
import { eventually, freeAddress, KEY, startCluster, startServer, temporaryDirectory } from "./server.js";

/** @import { Scope, Server } from "./server.js" */

/** @type {Record<string, (scope: Scope) => Promise<Server>>} */
const SETUPS = {
  "on one node": startServer,
  "in a cluster": async (scope) => (await startCluster(scope))[2],
  "over a database": (scope) => startServer(scope, "--store", "sqlite:locks.db"),
};

for (const [where, start] of Object.entries(SETUPS)) {
  test(`a chain over three locks leads to its root, which an operator breaks, ${where}`, async (t) => {
    const server = await start(t);
    const page = await openDashboard(t, `${server.url}/#changes`);
    await expectText(page, "Waiting for changes");
    await createChain(server);
    await follow(page, "payments/42");
    await expectAll(
      chain(page),
      /^payments\/42 is held by .*settle.* This holder waits for billing\/ledger$/,
      /^billing\/ledger is held by .*close-month.* This holder waits for db\/schema$/,
      /^db\/schema is held by .*migrate.* root/,
    );
    await follow(page, "db/schema");
    await press(page, "Break: deploy");
    await confirm(page, "host died");
    await expectAll(rows(page, "History"), /migrate broken by .*: host died/);
    await page.goBack();
    await expectAll(chain(page), /^payments\/42/, /^billing\/ledger .* root/);
    await follow(page, "Locks");
    await expectAll(rows(page, "Longest waits"), /^payments.* root: .*close-month/, /^billing.* 1 waiting/);
    await expectAll(rows(page, "Locks"), /^billing/, /^db\/schema .*close-month/, /^payments/);
    await page.goto(`${server.url}/#changes`);
    await page.reload();
    await expectText(page, "host died");
  });
}

test("the page continues after a restart, also without the old data", async (t) => {
  const server = await startServer(t);
  await server.acquire("before");
  const page = await openDashboard(t, server.url);
  await expectAll(rows(page, "Locks"), /^before/);
  await server.kill();
  await expectText(page, /does not respond\. The data below is from \d/);
  await server.start();
  await server.acquire("after");
  await expectAll(rows(page, "Locks"), /^after/, /^before/);
  assert.equal(await page.getByRole("alert").innerText(), "");
  await page.goto(`${server.url}/#changes?prefix=o`);
  await expectText(page, "Waiting for changes");
  await server.acquire("old");
  await expectAll(rows(page, "Changes"), /^old/);
  await server.kill();
  server.deleteData();
  await server.start();
  await expectAll(rows(page, "Changes"), /gap/, /^old/);
  await server.acquire("other");
  await expectAll(rows(page, "Changes"), /^other/, /gap/, /^old/);
});

test("nodes that are down are shown, also without a majority", async (t) => {
  const nodes = await startCluster(t);
  const page = await openDashboard(t, `${nodes[0].url}/#server`);
  await expectText(page, "3 of 3 nodes");
  const version = / \d+\.\d+\.\d+\+\w+ /;
  await expectAll(rows(page, "Nodes"), version, version, version);
  await expectText(page, "format version");
  await nodes[2].kill();
  await expectText(page, "2 of 3 nodes");
  await expectAll(rows(page, "Nodes"), /this server.* up /, / up /, / down /);
  await nodes[1].kill();
  await expectText(page, "2 are needed");
  await expectAll(rows(page, "Nodes"), / up /, / down /, / down /);
});

test("a database that can lose writes has a warning", async (t) => {
  const server = await startServer(t, "--store", "memory:");
  const page = await openDashboard(t, `${server.url}/#server`);
  await expectText(page, "two clients can hold one lock");
  await expectText(page, "database (memory)");
});

test("with admin_listen the page is only there", async (t) => {
  const address = await freeAddress();
  const server = await startServer(t, "--admin-listen", address);
  await eventually(() => assert(server.output.includes(`dashboard at http://${address}/`), server.output));
  const response = await fetch(server.url, { headers: { Accept: "text/html" } });
  assert.equal((await response.json()).name, "Tenure");
  await server.acquire("a");
  const page = await openDashboard(t, `http://${address}/#lock?name=a`);
  await press(page, "Break");
  await confirm(page, "host died");
  await expectText(page, "The grant was broken");
});

test("locks of DoubleDutch's clients are shown without their session tokens", async (t) => {
  const config = `${temporaryDirectory(t)}/tenure.toml`;
  writeFileSync(config, "[doubledutch]\nenabled = true");
  const server = await startServer(t, "--config", config);
  const { sessiontoken } = await server.request("GET", `/getlock?lockname=a&lifetime=600&auth=${KEY}`);
  const page = await openDashboard(t, `${server.url}/#lock?name=a`);
  await expectAll(rows(page, "Holders"), /doubledutch/i);
  assert(!(await page.content()).includes(sessiontoken));
});
