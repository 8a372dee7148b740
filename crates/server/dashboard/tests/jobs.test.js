import assert from "node:assert/strict";
import { test } from "node:test";
import { chain, confirm, expectAll, expectText, follow, openDashboard, press, rows, tiles } from "./browser.js";
import { createElection, recordRun, runJob } from "./example.js";
import { startServer } from "./server.js";

/** The server keeps no record of a job whose runs are shared grants. */
const WITHOUT_RECORD = { mode: "shared" };

test("standbys of an election are no waiters, but other clients in its queue are", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await createElection(server, "cron/scheduler");
  const page = await openDashboard(t, server.url);
  await expectAll(rows(page, "Locks"), /^cron\/scheduler election app@web1.* Leader, 2 on standby$/);
  await expectAll(tiles(page), /^1$/, /^0$/, /^0$/, /^–$/);
  assert.equal(await page.locator("main .warning").count(), 0);
  await follow(page, "cron/scheduler");
  await expectAll(rows(page, "Standby"), /web2/, /web3/);
  assert.equal(await page.locator("main .warning").or(chain(page)).or(page.getByText("Gives up")).count(), 0);
  await server.enqueue("cron/scheduler", { note: "by mistake" });
  await expectAll(rows(page, "Queue"), /by mistake/);
  for (const name of ["a", "b", "c"]) await server.acquire(`cron/${name}`);
  await follow(page, "Locks");
  await expectAll(rows(page, "Longest waits"), /Leader, 2 on standby 1 waiting/);
  await expectAll(rows(page, "Locks"), /^cron\/ folder 4 locks, 4 held 1 waiting$/);
});

test("a job that waits for a pool is one waiter", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  for (const [index, name] of ["a", "b", "c"].entries()) {
    await server.acquire(name);
    await server.enqueue(name, { owner: `pool-0123456789ab-${index}` });
  }
  const page = await openDashboard(t, server.url);
  await expectAll(tiles(page), /^3$/, /^3$/, /^1$/, /./);
});

test("a job without a record shows how its runs ended, and an operator allows it to run again", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await runJob(server, "backup", "failed, exit status 3: ", WITHOUT_RECORD);
  const page = await openDashboard(t, `${server.url}/#lock?name=backup`);
  await expectText(page, "allowed in 21 h");
  await press(page, "Allow it to run again");
  await confirm(page, "disk replaced");
  await expectText(page, "backup can run again");
  await expectText(page, "allowed now");
  await runJob(server, "backup", "stopped, signal 15: ", WITHOUT_RECORD);
  await server.request("POST", "/v1/locks/backup/break", { any: true, reason: "again" });
  await runJob(server, "backup", "", WITHOUT_RECORD);
  await expectAll(rows(page, "Last runs"), /finished/, /stopped signal 15/, /^cron@.* failed, exit status 3/);
});

test("a job shows its state, runs and missed periods, and a late click allows no second rerun", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await recordRun(server, "backup", { outcome: "failed", exit_status: 3, detail: "<b>disk</b>" });
  await recordRun(server, "often", { outcome: "finished" }, { schedule: "* * * * * *" });
  const page = await openDashboard(t, server.url);
  await expectAll(rows(page, "Jobs that need attention"), /^backup failed every 1 d ×/, /^often overdue .* \d+ missed/);
  await follow(page, "Jobs");
  await page.getByLabel("Show").selectOption("Failed");
  await expectAll(rows(page, "Jobs"), /^backup/);
  await follow(page, "backup");
  await expectAll(rows(page, "Last runs"), /failed, exit status 3 <b>disk<\/b> app1/);
  await press(page, "Allow a rerun");
  await confirm(page, "disk replaced");
  await expectText(page, "rerun allowed");
  await recordRun(server, "backup", { outcome: "stopped" });
  await press(page, "Allow a rerun");
  await recordRun(server, "backup", { outcome: "finished" }, { every: "1d", rerun: true });
  await confirm(page, "too late");
  await expectText(page, "Nothing was changed: another run of backup has begun");
  await expectAll(page.getByRole("group", { name: "Past runs" }).getByRole("img"), /×/, /×/, /✓/);
});

test("allowing a run changes nothing if another operator was faster, and stops no run", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  for (const name of ["a", "b"]) await runJob(server, name, "failed: ", WITHOUT_RECORD);
  const page = await openDashboard(t, `${server.url}/#lock?name=a`);
  await press(page, "Allow it to run again: a");
  await server.request("POST", "/v1/locks/a/break", { any: true, reason: "first" });
  await confirm(page, "second");
  await expectText(page, "Nothing was changed: a was already allowed to run");
  await page.goto(`${server.url}/#lock?name=b`);
  await press(page, "Allow it to run again: b");
  await server.request("POST", "/v1/locks/b/break", { any: true, reason: "first" });
  await server.acquire("b", { owner: "once-2" });
  await confirm(page, "second");
  await expectText(page, "Nothing was changed: b is running");
  await expectAll(rows(page, "Holders"), /once-2/);
});

test("a failed run stays an incident, and a job that keeps failing hides no other", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  const again = { every: "1d", rerun: true };
  await recordRun(server, "backup", { outcome: "failed", exit_status: 3, detail: "<b>disk</b>" });
  const page = await openDashboard(t, server.url);
  const failure = /backup .* run failed, exit status 3 <b>disk<\/b> on app1/;
  await expectAll(rows(page, "Latest incidents"), failure);
  for (let run = 0; run < 16; run++) await recordRun(server, "backup", { outcome: "finished" }, again);
  for (const note of "abc") await recordRun(server, "often", { outcome: "failed" }, { ...again, note });
  await expectAll(rows(page, "Latest incidents"), /often c run failed .* Earlier failures/, failure);
  await follow(page, "Earlier failures");
  await expectAll(rows(page, "Incidents"), /often c/, /often b/, /often a/);
  await page.goto(`${server.url}/#lock?name=backup`);
  await expectAll(rows(page, "Incidents"), failure);
});

test("a failed job that runs again has no button, and one without a run has", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  await recordRun(server, "backup", { outcome: "failed" });
  const { session } = await server.openSession("cron");
  await server.request("POST", "/v1/jobs/backup/start", {
    session,
    request_id: "second-run",
    every: "1d",
    rerun: true,
  });
  await server.request("POST", "/v1/schedules/new/wait", { schedule: "0 0 29 2 *" });
  const page = await openDashboard(t, `${server.url}/#jobs`);
  await expectAll(rows(page, "Jobs"), /^backup failed running again (?!.*Allow)/, /^new ok .* no run yet/);
  await press(page, "Allow a run");
  await confirm(page, "try it");
  await expectText(page, "rerun allowed");
});

test("a start that waits for a retry is a standby", async (t) => {
  const server = await startServer(t, "--durability", "memory");
  const start = { request_id: "the-only-run", every: "1d", retries: 1, hold: 20 };
  for (const host of ["app1", "app2"]) {
    const { session } = await server.openSession("cron");
    await server.request("POST", "/v1/jobs/backup/start", { ...start, session, host, note: host });
  }
  const page = await openDashboard(t, `${server.url}/#lock?name=backup`);
  await expectAll(rows(page, "Standby"), /app2/);
  assert.equal(await page.locator("main .warning").or(chain(page)).count(), 0);
});
