// One lock, election or scheduled job: wait chain, holders, queue and history.

import { allowRunAction, holderActions, isOperator } from "./actions.js";
import { PAGE_MAX, readLock } from "./api.js";
import { activityCharts } from "./charts.js";
import {
  attribution,
  badge,
  clientName,
  definitions,
  details,
  electionBadge,
  emptyState,
  eventBadge,
  kindBadge,
  link,
  ROWS_MAX,
  recallBadge,
  remainder,
  section,
  sessionLink,
  table,
  timeAgo,
  waiterCount,
} from "./components.js";
import { element } from "./dom.js";
import { formatCount, formatDuration, formatMoment, formatNumber, isOfPool } from "./format.js";
import { loadIncidents } from "./incidents-view.js";
import { jobBadge, jobSections, readJob } from "./job-records.js";
import { lastRun, nextRun, runClient, runOutcome } from "./runs.js";
import { readPreview } from "./timeline-source.js";
import { lockTimeline } from "./timeline-view.js";
import { chainList, holderWaits, readChain, waitWarning } from "./wait-chain.js";

/** @import { Claim, Content, Holder, Info, Job, Lock, PastGrant, View, Waiter } from "./types.js" */
/** @import { Link } from "./wait-chain.js" */

/** @type {View} */
export const lockView = {
  section: "locks",
  title: (query) => query.get("name") || "Lock",
  async load({ info, query }) {
    const name = query.get("name") ?? "";
    const [lock, chain, job, incidents] = await Promise.all([
      readLock(name),
      readChain(name),
      readJob(name),
      loadIncidents("Incidents", { name }),
    ]);
    if (job)
      return [jobPage(job, lock, chain, info), incidents, details(link("#timeline", { name }, "Open the timeline"))];
    if (lock.latest_token === null && lock.queue_length === 0 && lock.kind === "plain")
      return [unknownLock(name), incidents];
    const recent = await readPreview({ name }, 1);
    const [timeline, charts] = [lockTimeline(recent, name), activityCharts(recent, { name })];
    const hasHolders = lock.holders.length > 0;
    return [
      summary(lock),
      lock.purpose === "job" && schedule(lock, info),
      chainSection(lock, chain),
      (hasHolders || lock.purpose !== "job") &&
        section(lock.purpose === "election" ? "Leader" : "Holders", holderTable(lock, chain, info)),
      (waiterCount(lock) > 0 || !lock.purpose) && section("Queue", queueTable(lock)),
      lock.purpose === "election" && section("Standby", standbyTable(lock)),
      lock.purpose === "job" && section("Last runs", historyTable("Last runs", lock)),
      incidents,
      timeline && section("Timeline", timeline),
      lock.purpose !== "job" && section("History", historyTable("History", lock)),
      charts && section("Activity", charts),
    ];
  },
};

/** @param {Job} job @param {Lock} lock @param {Link[]} chain @param {Info} info */
function jobPage(job, lock, chain, info) {
  return [
    element("p", { role: "status", class: "summary" }, badge("plain", "job"), " ", jobBadge(job)),
    chainSection(lock, chain),
    lock.holders.length > 0 && section("Holders", holderTable(lock, chain, info)),
    waiterCount(lock) > 0 && section("Queue", queueTable(lock)),
    Boolean(lock.standby) && section("Standby for a retry", standbyTable(lock)),
    jobSections(job, info),
  ];
}

/** @param {Lock} lock @param {Link[]} chain */
function chainSection(lock, chain) {
  const hasChain = waiterCount(lock) > 0 || chain.some(({ state }) => state === "waits" || state === "unknown");
  return hasChain && section("Wait chain", chainList(chain));
}

/** A misspelled name must not look like a lock that is free. @param {string} name */
function unknownLock(name) {
  return emptyState(
    "The server knows no lock with this name: it was never held, or has been free for long. ",
    [link("#locks", { search: name }, "Search for the name"), ", or see its "],
    [link("#timeline", { name }, "timeline"), "."],
  );
}

/** Screen readers announce its changes, so it contains no times. @param {Lock} lock */
function summary(lock) {
  const waiters = waiterCount(lock);
  const badges = [
    kindBadge(lock),
    stateBadge(lock),
    lock.overdue && badge("warning", "overdue"),
    waiters > 0 && badge("warning", `${formatNumber(waiters)} waiting`),
  ];
  return element(
    "p",
    { role: "status", class: "summary" },
    badges.map((item) => item && [item, " "]),
  );
}

/** @param {Lock} lock */
function stateBadge(lock) {
  if (lock.purpose === "election") return electionBadge(lock);
  if (lock.purpose === "job") return badge("plain", lock.holders.length > 0 ? "running" : "not running");
  if (lock.holders.length > 0) return badge("plain", "held");
  return lock.opens_in > 0 ? badge("warning", "unavailable") : badge("good", "free");
}

/** @param {Lock} job @param {Info} info */
function schedule(job, info) {
  const action = isOperator(info) && allowRunAction(job);
  const facts = definitions("properties", [
    ["Last run", lastRun(job)],
    ["Next run", nextRun(job)],
  ]);
  return section("Schedule", facts, action && element("p", {}, action));
}

/** @param {Lock} lock */
function whyUnheld(lock) {
  if (lock.opens_in > 0) {
    return `It is unavailable for ${formatDuration(lock.opens_in)}, because of a lock delay or a minimum time between grants.`;
  }
  return lock.queue_length > 0 && "Its waiters are disconnected, or also need another lock.";
}

/** @param {Lock} lock @param {Link[]} chain @param {Info} info */
function holderTable(lock, chain, info) {
  if (lock.holders.length === 0) return emptyState("No client holds this lock. ", whyUnheld(lock));
  const describe = (/** @type {Holder} */ holder) => [
    [clientName(holder), " ", recallBadge(holder)],
    details(holderWaits(chain, holder), ...claimFacts(holder), `key ${holder.key}`),
    details(holder.recall && ["recalled ", attribution(holder.recall.by, holder.recall.reason)]),
  ];
  const rows = table("Holders", lock.holders, (holder) => holder.token, [
    ["Holder", describe],
    ["Token", (holder) => String(holder.token), "number"],
    ["Held for", (holder) => formatDuration(holder.held_for), "number"],
    ["Expires in", (holder) => formatDuration(holder.expires_in), "number"],
    isOperator(info) && ["Actions", (holder) => holderActions(lock, holder, waitWarning(chain, holder)), "actions"],
  ]);
  return [
    rows,
    details(lock.holders.length >= PAGE_MAX && `The server lists at most ${formatNumber(PAGE_MAX)} holders`),
  ];
}

/** @param {Lock} lock */
function queueTable(lock) {
  if (waiterCount(lock) === 0) return emptyState("No client waits.");
  const shown = lock.queue.filter((waiter) => !waiter.standby).slice(0, ROWS_MAX);
  const rows = table("Queue", shown, waiterKey, [
    ["Waiter", describeWaiter],
    ["Waiting for", (waiter) => formatDuration(waiter.waited), "number"],
    ["Gives up in", (waiter) => (waiter.unlimited ? "never" : formatDuration(waiter.wait_left)), "number"],
    ["Expected in", (waiter) => (isOfPool(waiter) ? "in a pool" : expectedWait(lock, waiter)), "number"],
  ]);
  return [rows, remainder(waiterCount(lock), shown.length)];
}

/** @param {Lock} lock */
function standbyTable({ queue, standby }) {
  if (!standby) return emptyState("No candidate is on standby.");
  const shown = queue.filter((waiter) => waiter.standby).slice(0, ROWS_MAX);
  const rows = table("Standby", shown, waiterKey, [
    ["Candidate", describeWaiter],
    ["On standby for", (waiter) => formatDuration(waiter.waited), "number"],
  ]);
  return [rows, remainder(standby, shown.length)];
}

/** @param {Waiter} waiter */
function waiterKey({ session, owner }) {
  return `${session} ${owner}`;
}

/** @param {Waiter} waiter */
function describeWaiter(waiter) {
  return [
    [`${waiter.position}. `, clientName(waiter), " ", waiter.absent && badge("warning", "disconnected")],
    details(...claimFacts(waiter)),
  ];
}

/** @param {Lock} lock @param {Waiter} waiter */
function expectedWait(lock, { expected_in }) {
  if (lock.overdue) return ["unknown", details("holder is overdue")];
  return typeof expected_in === "number" ? `about ${formatDuration(lock.opens_in + expected_in)}` : "unknown";
}

/** @param {Claim} claim @returns {Content[]} */
function claimFacts({ mode, weight, session }) {
  return [
    mode === "shared" && mode,
    weight !== undefined && formatCount(weight, "permit"),
    session && ["session ", sessionLink(session)],
  ];
}

/** @param {PastGrant} past */
function grantOutcome(past) {
  return [eventBadge(past.ended), details(attribution(past.by, past.why))];
}

/** @param {string} label @param {Lock} lock */
function historyTable(label, { history }) {
  if (history.length === 0) return emptyState("No earlier grant is stored.");
  return table(label, history, (past) => past.token, [
    ["Holder", (past) => (past.run ? runClient(past) : clientName(past))],
    ["Outcome", (past) => (past.run ? runOutcome(past) : grantOutcome(past))],
    ["Key", (past) => past.key],
    ["Token", (past) => past.token?.toString(), "number"],
    ["Waited", (past) => formatDuration(past.waited), "number"],
    ["Held for", (past) => formatDuration(past.held), "number"],
    ["Ended", (past) => [timeAgo(past), details(formatMoment(new Date(past.at)))], "number"],
  ]);
}
