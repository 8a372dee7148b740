import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import {
  chain,
  confirm,
  enterKey,
  expectAll,
  expectText,
  follow,
  openDashboard,
  openPage,
  press,
  rows,
} from "./browser.js";
import { createChain, createResources, runJob } from "./example.js";
import { KEY, startServer, temporaryDirectory } from "./server.js";

test("a wrong key is rejected, and a right one stays in the tab until sign-out", async (t) => {
  const server = await startServer(t);
  await server.acquire("nightly");
  const page = await openPage(t, server.url);
  await enterKey(page, "wrong “key”");
  await expectText(page, "does not accept this key");
  await enterKey(page, ` Bearer ${KEY} `);
  await expectAll(rows(page, "Locks"), /nightly/);
  await page.reload();
  await expectAll(rows(page, "Locks"), /nightly/);
  assert.deepEqual(await page.evaluate(() => [document.cookie, localStorage.length]), ["", 0]);
  await press(page, "Sign out");
  assert.doesNotMatch(await page.content(), /nightly/);
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
});

test("a read-only key sees no buttons, and is signed out when it is deleted", async (t) => {
  const server = await startServer(t);
  await server.acquire("a", await server.openSession("worker"));
  await runJob(server, "job", "failed: ");
  const page = await openDashboard(t, server.url, await server.createKey("viewer", { roles: ["read"] }));
  for (const [link, table] of [
    ["a", "Holders"],
    ["Sessions", "Sessions"],
    ["s-1", "Grants"],
    ["Jobs", "Jobs"],
    ["job", "Last runs"],
  ]) {
    await follow(page, link);
    await rows(page, table).waitFor();
    assert.equal(await page.getByRole("main").getByRole("button").count(), 0, link);
  }
  await server.request("DELETE", "/v1/keys/viewer");
  await expectText(page, "does not accept this key");
});

test("a key with an empty prefix is shown as covering all names", async (t) => {
  const server = await startServer(t);
  await server.acquire("b/x");
  const key = await server.createKey("team", { roles: ["read"], prefixes: ["a/", ""] });
  const page = await openDashboard(t, server.url, key);
  await expectAll(rows(page, "Locks"), /^b\/x/);
  assert.doesNotMatch(await page.content(), /sees only names/);
  await follow(page, "Server");
  await expectText(page, "all names");
});

test("a key with prefixes sees only its own names, in every view", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await createChain(server);
  await createResources(server);
  for (const name of ["payments/job", "billing/job"]) {
    await runJob(server, name, "failed: ");
    await server.createConsumer(name);
    await server.createRow(name.split("/")[0], "row", {});
  }
  const key = await server.createKey("team", { roles: ["read"], prefixes: ["payments/", "vm/db-"] });
  const page = await openDashboard(t, server.url, key);
  for (const [link, table, ...found] of /** @type {[string, string, ...RegExp[]][]} */ ([
    ["Locks", "Locks", /^payments\/42/, /^payments\/job/],
    ["payments/42", "Holders", /settle/],
    ["Jobs", "Jobs", /^payments\/job/],
    ["Sessions", "Sessions", /settle/, /refunds/],
    ["Changes", "Changes", /job released/, /job granted/, /42 queued/, /42 granted/],
    ["Data", "Tables", /^payments/],
    ["payments", "Rows", /^row/],
    ["Consumers", "Consumers", /^payments\/job/],
    ["Resources", "Kinds", /^vm/],
    ["vm", "Resources", /^db-1/],
  ])) {
    await follow(page, link);
    await expectAll(rows(page, table), ...found);
    assert.doesNotMatch(await page.getByRole("main").innerText(), /billing|db\/schema|web-\d/, link);
    assert.equal(await page.getByRole("alert").innerText(), "", link);
    if (table === "Holders") await expectAll(chain(page), /^payments\/42 (?!.*root).* Not followed/);
  }
  await page.goto(`${server.url}/#locks?prefix=billing/`);
  await expectAll(page.getByRole("alert"), /payments\//);
});

test("a key with a low request rate sees the first page", async (t) => {
  const server = await startServer(t);
  await createChain(server);
  const key = await server.createKey("team", { roles: ["read"], prefixes: ["payments/"], requests_per_second: 3 });
  const page = await openDashboard(t, server.url, key);
  await expectAll(rows(page, "Locks"), /^payments\/42/);
});

test("a client certificate needs no key", async (t) => {
  const cwd = temporaryDirectory(t);
  const create = (/** @type {string} */ name, /** @type {string[]} */ ...flags) => {
    const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name}`.split(" ");
    const files = { certPath: `${cwd}/${name}.crt`, keyPath: `${cwd}/${name}.key` };
    execFileSync("openssl", [...request, "-out", files.certPath, "-keyout", files.keyPath, ...flags], {
      stdio: "pipe",
    });
    return files;
  };
  const { certPath, keyPath } = create("authority");
  const client = create("on-call", "-CA", certPath, "-CAkey", keyPath, "-addext", "basicConstraints=CA:FALSE");
  writeFileSync(`${cwd}/tenure.toml`, '[[keys]]\nname = "on-call"\nroles = ["read"]');
  const tls = ["--tls-cert", certPath, "--tls-key", keyPath, "--client-ca", certPath];
  const { url } = await startServer(t, "--config", `${cwd}/tenure.toml`, ...tls);
  const page = await openPage(t, `${url}/#server`, {
    ignoreHTTPSErrors: true,
    clientCertificates: [{ origin: url, ...client }],
  });
  await expectText(page, "on-call");
  await expectAll(page.getByRole("button"), /Pause updates/);
});

test("text from clients stays text", async (t) => {
  const markup = '<img src=x onerror="alert(1)">';
  const name = `${markup}/../ü ?#%+&/break`;
  const server = await startServer(t);
  const page = await openDashboard(t, `${server.url}/#changes`);
  await expectText(page, "Waiting for changes");
  await server.acquire(name, await server.openSession(markup));
  await server.enqueue(name, { owner: markup });
  for (const [link, table] of [
    ["Changes", "Changes"],
    ["Sessions", "Sessions"],
    ["Locks", "Locks"],
    [name, "Queue"],
  ]) {
    await follow(page, link);
    await rows(page, table).getByText(markup, { exact: true }).first().waitFor();
    assert.equal(await page.locator("main img").count(), 0, link);
  }
  await press(page, "Break");
  assert.equal(await page.locator("dialog img").count(), 0);
  await confirm(page, markup);
  await expectAll(rows(page, "History"), /^<img .* broken by .*: <img /);
  await runJob(server, markup, `stopped, ${markup}: `);
  await server.createRow("t", markup, [markup]);
  await server.createConsumer(markup);
  const { session } = await server.openSession("worker");
  const resource = { op: "create", session, note: markup, value: markup };
  await server.request("POST", `/v1/resources/k/${encodeURIComponent(markup)}/begin`, resource);
  const text = encodeURIComponent(markup);
  for (const view of [
    "jobs",
    "incidents",
    "table?name=t",
    `row?table=t&key=${text}`,
    "kind?name=k",
    "consumers",
    `locks?prefix=${text}`,
  ]) {
    await page.goto(`${server.url}/#server`);
    await expectText(page, "Your key");
    await page.goto(`${server.url}/#${view}`);
    await page.locator("#content").getByText("<img src=x").first().waitFor();
    assert.equal(await page.locator("main img").count(), 0, view);
  }
});

test("no request leaves the origin", async (t) => {
  const [server, other] = await Promise.all([startServer(t), startServer(t)]);
  const page = await openDashboard(t, server.url);
  // `openPage` checks the page's own requests in every test. This one violates the policy on purpose.
  page.removeAllListeners("console");
  const attempt = page.evaluate((url) => fetch(url, { mode: "no-cors" }), `${other.url}/healthz`);
  await assert.rejects(attempt, /Failed to fetch/);
});
