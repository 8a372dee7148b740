// The first page: what needs attention, and all locks by name.

import { coversAllNames, PAGE_MAX, readStats, withQuery } from "./api.js";
import { activityCharts } from "./charts.js";
import {
  definitions,
  details,
  emptyState,
  link,
  notice,
  pageLinks,
  ROWS_MAX,
  searchFilter,
  section,
  tabs,
  waiterCount,
} from "./components.js";
import { element } from "./dom.js";
import { formatDuration, formatNumber } from "./format.js";
import { loadIncidents } from "./incidents-view.js";
import { readJobs, recordTable } from "./job-records.js";
import { readPage } from "./lists.js";
import { lockTable } from "./lock-table.js";
import { readPreview } from "./timeline-source.js";
import { chainRoots, readChain } from "./wait-chain.js";

/** @import { Content, Info, Lock, Stats, View } from "./types.js" */

/** Rows of each list of what needs attention. */
const ATTENTION_ROWS_MAX = 5;
const TABS = { "": "Overview", waits: "Longest waits", oldest: "Longest held" };

/** @type {View} */
export const locksView = {
  section: "locks",
  title: () => "Locks",
  filters: (query) => searchFilter(query),
  async load({ info, query }) {
    const prefix = query.get("prefix");
    const show = query.get("show") ?? "";
    const links = Object.entries(TABS).map(([value, text]) => ({
      text,
      href: withQuery("#locks", { prefix, show: value }),
      isCurrent: value === show,
    }));
    const scope = `This key sees only names that begin with ${info.key.prefixes.join(" or ")}`;
    return [
      !coversAllNames(info) && notice("plain", scope),
      prefix && breadcrumbs(prefix, query.get("search")),
      !query.has("search") && tabs("Lists of locks", links),
      await loadList(info, query),
    ];
  },
};

/** @param {Info} info @param {URLSearchParams} query @returns {Promise<Content>} */
async function loadList(info, query) {
  const prefix = query.get("prefix");
  if (query.has("search") || query.has("after")) return loadNames(query);
  if (query.get("show") === "waits") return loadLongestWaits(prefix);
  if (query.get("show") === "oldest") return loadLongestHeld(prefix);
  const [stats, waited, jobs, incidents, recent, names] = await Promise.all([
    prefix ? undefined : readStats(info),
    readWaited(prefix),
    loadJobs(info, prefix),
    loadIncidents("Latest incidents", { prefix }),
    readPreview({ prefix }, 0),
    loadNames(query),
  ]);
  return [
    totals(stats, waited),
    await loadTopWaits(waited, prefix),
    jobs,
    incidents,
    section("Activity", activityCharts(recent, { prefix })),
    section("By name", names),
  ];
}

/** The longest queues, ordered by their longest wait. Standbys do not count. @param {string | null} prefix */
async function readWaited(prefix) {
  const { items } = await readPage("v1/locks", "locks", { prefix, state: "waited", sort: "waiters", limit: PAGE_MAX });
  const locks = items.filter((lock) => waiterCount(lock) > 0);
  locks.sort((a, b) => (b.longest_wait ?? 0) - (a.longest_wait ?? 0));
  const standbys = items.reduce((sum, lock) => sum + (lock.standby ?? 0), 0);
  return { locks, standbys, isCutOff: items.length >= PAGE_MAX };
}

/** @typedef {Awaited<ReturnType<typeof readWaited>>} Waited */

/** @param {Stats | undefined} stats @param {Waited} waited */
function totals(stats, { locks, standbys, isCutOff }) {
  const count = (/** @type {number} */ number) => `${isCutOff ? "at least " : ""}${formatNumber(number)}`;
  const longest = (isCutOff && stats?.oldest_wait) || locks[0]?.longest_wait;
  const tone = locks.length > 0 ? "warning" : "plain";
  const inQueues = locks.reduce((sum, lock) => sum + waiterCount(lock), 0);
  // A job that waits for a pool is in several queues. The server counts it once, but also counts standbys.
  const waiters = stats ? Math.min(inQueues, Math.max(stats.waiters - standbys, 0)) : inQueues;
  return definitions("figures", [
    stats !== undefined && ["Held locks", formatNumber(stats.locks.held)],
    ["Locks with waiters", count(locks.length), tone],
    ["Waiters", count(waiters), tone],
    ["Longest wait", longest === undefined ? "–" : formatDuration(longest), tone],
  ]);
}

/** @param {Waited} waited @param {string | null} prefix */
async function loadTopWaits({ locks, isCutOff }, prefix) {
  if (locks.length === 0) return undefined;
  const top = locks.slice(0, ATTENTION_ROWS_MAX);
  const chains = await Promise.all(top.map((lock) => readChain(lock.name)));
  const roots = new Map(top.map((lock, index) => [lock.name, chainRoots(chains[index])]));
  const more = link("#locks", { prefix, show: "waits" }, "More locks with waiters");
  return section(
    "Longest waits",
    lockTable("Longest waits", toEntries(top), { roots }),
    details(locks.length > top.length && more, isCutOff && comparedQueues()),
  );
}

/** @param {string | null} prefix */
async function loadLongestWaits(prefix) {
  const { locks, isCutOff } = await readWaited(prefix);
  if (locks.length === 0) return emptyState("No client waits now. ", link("#timeline", { prefix }, "Past waits"));
  const total = `${isCutOff ? "at least " : ""}${formatNumber(locks.length)}`;
  return [
    lockTable("Longest waits", toEntries(locks.slice(0, ROWS_MAX))),
    details(locks.length > ROWS_MAX && `These are the first ${ROWS_MAX} of ${total}`, isCutOff && comparedQueues()),
  ];
}

function comparedQueues() {
  return `Only the ${formatNumber(PAGE_MAX)} longest queues are compared`;
}

/** @param {string | null} prefix */
async function loadLongestHeld(prefix) {
  const { items } = await readPage("v1/locks", "locks", {
    prefix,
    state: "held",
    sort: "held_for",
    limit: ROWS_MAX + 1,
  });
  if (items.length === 0) return emptyState("No lock is held.");
  return [
    lockTable("Longest held", toEntries(items.slice(0, ROWS_MAX))),
    details(items.length > ROWS_MAX && `These are the first ${ROWS_MAX}`),
  ];
}

/** @param {Info} info @param {string | null} prefix */
async function loadJobs(info, prefix) {
  const state = "failed,overdue,hung";
  const jobs = await readJobs({ prefix, state, limit: ATTENTION_ROWS_MAX });
  const title = "Jobs that need attention";
  const more = jobs.next && link("#jobs", { prefix, show: state }, "All that need attention");
  return jobs.items.length > 0 && section(title, recordTable(title, jobs.items, info), details(more));
}

/** @param {URLSearchParams} query @returns {Promise<Content>} */
async function loadNames(query) {
  const [prefix, search, after] = ["prefix", "search", "after"].map((name) => query.get(name));
  const { items, next } = await readPage("v1/folders", "entries", { prefix, search, after, limit: ROWS_MAX });
  return [
    items.length > 0 ? lockTable("Locks", items, { search }) : noLocks(query),
    pageLinks("#locks", query, next),
    search && details(link("#timeline", { prefix, search }, "Search past holders and waiters on the timeline")),
  ];
}

/** @param {URLSearchParams} query */
function noLocks(query) {
  if (query.has("after")) return emptyState("There are no further locks.");
  if (query.has("search")) return emptyState(`No name, holder or waiter matches “${query.get("search")}” now.`);
  if (query.has("prefix")) return emptyState(`No name begins with “${query.get("prefix")}”. Names are case-sensitive.`);
  return emptyState("No lock is held. Take one: ", element("code", {}, "tenure lock demo -- sleep 60"));
}

/** @param {string} prefix @param {string | null} search */
function breadcrumbs(prefix, search) {
  const parts = prefix.split(/(?<=[/:])/);
  const items = ["All locks", ...parts].map((text, index) => {
    const href = withQuery("#locks", { prefix: parts.slice(0, index).join(""), search });
    const current = index === parts.length ? "location" : undefined;
    return element("li", {}, element("a", { href, dir: "auto", "aria-current": current }, text));
  });
  return element("nav", { class: "breadcrumbs", "aria-label": "Folders" }, element("ol", {}, items));
}

/** @param {Lock[]} locks */
function toEntries(locks) {
  return locks.map((lock) => ({ lock }));
}
