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

/** A leader and two standbys. @param {Server} server @param {string} name */
export async function createElection(server, name) {
  const candidate = (/** @type {number} */ host) => ({ owner: `candidate-${host}`, note: `app@web${host}:70 elect` });
  await server.acquire(name, candidate(1));
  for (const host of [2, 3]) await server.enqueue(name, { ...candidate(host), wait: "24h" });
}

/**
 * One run of a daily job, as a lock with a delay.
 * @param {Server} server
 * @param {string} name
 * @param {string} mark how `once` reports its end
 * @param {object} fields of the acquire
 */
export async function runJob(server, name, mark, fields = {}) {
  const note = `cron@app1:5120 ${name}`;
  const { lease } = await server.acquire(name, { owner: "once-1", at_least: "21h36m", note, ...fields });
  await server.request("POST", `/v1/locks/${encodeURIComponent(name)}/renew`, { lease, note: mark + note });
  await server.release({ lease });
}

/**
 * One run of a job with a record, by default a daily one.
 * @param {Server} server
 * @param {string} name
 * @param {object} end fields of the finish
 * @param {object} fields of the start
 */
export async function recordRun(server, name, end, fields = { every: "1d" }) {
  const run = { session: (await server.openSession("cron")).session, request_id: "the-only-run" };
  const path = `/v1/jobs/${encodeURIComponent(name)}`;
  await server.request("POST", `${path}/start`, { ...run, host: "app1", ...fields });
  await server.request("POST", `${path}/finish`, { ...run, ...end });
}

/** Of the kind `vm`: one that is orphaned in BUILD, then a failed, an active and an updating one. @param {Server} server */
export async function createResources(server) {
  const [dead, live] = [await server.openSession("compute@host4"), await server.openSession("compute@host5")];
  const send = (/** @type {string} */ path, /** @type {object} */ body) =>
    server.request("POST", `/v1/resources/vm/${path}`, { session: live.session, ...body });
  const create = { op: "create", value: { image: "debian-13", cores: 2 } };
  const { owner } = await send("web-7/begin", { ...create, ...dead });
  await server.request("POST", `/v1/sessions/${owner}/end`, { reason: "host died" });
  await send("web-2/fail", { token: (await send("web-2/begin", create)).token, reason: "no host has room" });
  for (const id of ["web-1", "db-1"]) await send(`${id}/commit`, { token: (await send(`${id}/begin`, create)).token });
  await send("db-1/begin", { op: "update", value: { ...create.value, cores: 8 }, note: "copying the disk" });
}

/** @param {Server} server */
async function createData(server) {
  await server.createConsumer("search-index");
  await createResources(server);
  await server.createRow("ports", "p1", { ip: "10.0.0.1", network: "blue", groups: ["default", "web"] });
  await server.createRow("ports", "p2", { ip: "10.0.0.2", certificate: "MIIB".repeat(80) });
  await server.createConsumer("billing");
}

/** @param {Server} server */
async function createLocks(server) {
  await server.release(await server.acquire("payments/42", { note: "app@web1:91 refunds" }));
  const { token } = await server.acquire("payments/42", { note: "pay@db2:2210 settle.sh" });
  await server.request("POST", "/v1/locks/payments/42/break", { token, reason: "host died" });
  await createChain(server);
  await server.enqueue("payments/42", { note: "app@web1:91 refunds" });
  for (const note of ["train-a", "train-b", "evaluate"]) await server.acquire("gpu", { note, permits: 4 });
  const schedule = { schedule: "15 2 * * *", time_zone: "Europe/Berlin" };
  await recordRun(server, "nightly/backup", { outcome: "failed", exit_status: 3 }, schedule);
  await runJob(server, "nightly/report", "");
  await createElection(server, "scheduler");
  for (const name of ["1", "2", "3", "4"]) await server.acquire(`import/eu/${name}`, { note: "etl@app2:77 import" });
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
  await createData(server);
  for (const [view, link = "", table] of [
    ["server", "Server", "Nodes"],
    ["sessions", "Sessions", "Sessions"],
    ["session", "s-1", "Grants"],
    ["tables", "Data", "Tables"],
    ["table", "ports", "Rows"],
    ["row", "p2"],
    [undefined, "Data", "Tables"],
    ["consumers", "Consumers", "Consumers"],
    ["resources", "Resources", "Kinds"],
    ["kind", "vm", "In progress"],
    ["resource", "db-1"],
    ["incidents", "Incidents", "Incidents"],
    ["jobs", "Jobs", "Jobs"],
    ["job", "nightly/backup", "Last runs"],
    ["locks", "Locks", "Locks"],
    ["folder", "import/eu/", "Locks"],
    [undefined, "Locks", "Longest waits"],
    ["election", "scheduler", "Standby"],
    [undefined, "Locks", "Longest waits"],
    ["lock", "payments/42", "History"],
  ]) {
    await follow(page, link);
    await (table ? rows(page, table) : page.locator("pre")).first().waitFor();
    if (view) yield view;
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
