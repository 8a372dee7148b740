// The list of locks.

import { listLocks, PAGE_MAX, readStats, withQuery } from "./api.js";
import {
  badge,
  clientName,
  definitions,
  details,
  emptyState,
  kindBadge,
  lockLink,
  notice,
  pageLinks,
  prefixFilter,
  ROWS_MAX,
  recallBadge,
  remainder,
  showFilter,
  table,
} from "./components.js";
import { element } from "./dom.js";
import { formatCount, formatDuration, formatNumber } from "./format.js";
import { listByLongestWait } from "./longest-waits.js";

/** @import { ListedLock } from "./longest-waits.js" */
/** @import { Content, Lock, Stats, View } from "./types.js" */

const HOLDERS_SHOWN_MAX = 2;
const ORDERS = { "": "Longest wait", oldest: "Longest held", held: "Held, by name", all: "All, by name" };

/** @type {View} */
export const locksView = {
  section: "locks",
  title: () => "Locks",
  filters: (query) => [prefixFilter(query), showFilter(query, ORDERS)],
  async load({ info, query }) {
    const [stats, list] = await Promise.all([readStats(info), loadList(query)]);
    const scope = `This key sees only names that begin with ${info.key.prefixes.join(" or ")}`;
    return [stats ? totals(stats) : notice("plain", scope), list];
  },
};

/** @param {URLSearchParams} query @returns {Promise<Content>} */
async function loadList(query) {
  const prefix = query.get("prefix");
  const show = query.get("show");
  if (show === "held" || show === "all") {
    const state = show === "held" ? "held" : null;
    const { locks, next } = await listLocks({ prefix, state, after: query.get("after"), limit: ROWS_MAX });
    return [lockTable(locks, query), pageLinks("#locks", query, next)];
  }
  const held = { prefix, state: "held", limit: ROWS_MAX + 1 };
  if (show === "oldest") return topLocks((await listLocks({ ...held, sort: "held_for" })).locks, query);
  const [waited, { locks }] = await Promise.all([listByLongestWait(prefix), listLocks(held)]);
  const others = locks.filter((lock) => !waited.some(({ name }) => name === lock.name));
  const unread = waited.filter((lock) => lock.longestWait === undefined).length;
  return [
    waited.length >= PAGE_MAX && notice("plain", `Only the ${formatNumber(PAGE_MAX)} longest queues are compared.`),
    unread > 0 && notice("plain", `The order is not final: ${formatCount(unread, "queue")} still to read.`),
    topLocks([...waited, ...others], query),
  ];
}

/** @param {Stats} stats */
function totals(stats) {
  const hasWaiters = stats.waiters > 0;
  const tone = hasWaiters ? "warning" : "plain";
  return definitions("figures", [
    ["Held locks", formatNumber(stats.locks.held)],
    ["Locks with waiters", formatNumber(stats.locks.waited), tone],
    ["Waiters", formatNumber(stats.waiters), tone],
    ["Longest wait", hasWaiters ? formatDuration(stats.oldest_wait) : "–", tone],
  ]);
}

/** The server has further pages only in the order of names. @param {ListedLock[]} locks @param {URLSearchParams} query */
function topLocks(locks, query) {
  const href = withQuery("#locks", { prefix: query.get("prefix"), show: "held" });
  const more = element(
    "p",
    { class: "pages" },
    `These are the first ${ROWS_MAX}.`,
    element("a", { href }, "All held locks, by name"),
  );
  return [lockTable(locks.slice(0, ROWS_MAX), query), locks.length > ROWS_MAX && more];
}

/** @param {ListedLock[]} locks @param {URLSearchParams} query */
function lockTable(locks, query) {
  if (locks.length === 0) return noLocks(query);
  const lastExpiry = (/** @type {Lock} */ lock) => Math.max(...lock.holders.map((holder) => holder.expires_in));
  return table("Locks", locks, (lock) => lock.name, [
    ["Lock", (lock) => [lockLink(lock.name), " ", kindBadge(lock)]],
    ["Holder", holders],
    ["Held for", (lock) => lock.holders[0] && formatDuration(lock.holders[0].held_for), "number"],
    ["Expires in", (lock) => lock.holders[0] && formatDuration(lastExpiry(lock)), "number"],
    ["Queue", queue],
  ]);
}

/** @param {URLSearchParams} query */
function noLocks(query) {
  const prefix = query.get("prefix");
  if (query.has("after")) return emptyState("There are no further locks.");
  if (!prefix) return emptyState("No lock is held. Take one: ", element("code", {}, "tenure lock demo -- sleep 60"));
  if (query.get("show") === "all") return emptyState(`No lock begins with “${prefix}”. Names are case-sensitive.`);
  const href = withQuery("#locks", { prefix, show: "all" });
  return emptyState(`No held lock begins with “${prefix}”. `, element("a", { href }, "Include free locks"));
}

/** @param {Lock} lock */
function holders(lock) {
  if (lock.holders.length === 0) {
    return lock.opens_in > 0
      ? badge("warning", `unavailable for ${formatDuration(lock.opens_in)}`)
      : badge("good", "free");
  }
  const shown = lock.holders.slice(0, HOLDERS_SHOWN_MAX);
  const lines = shown.map((holder) => element("div", {}, clientName(holder), " ", recallBadge(holder)));
  return [lines, remainder(lock.holders.length, shown.length)];
}

/** @param {ListedLock} lock */
function queue({ queue_length, longestWait, nextWaiter }) {
  if (queue_length === 0) return undefined;
  const longest = longestWait !== undefined && `, longest ${formatDuration(longestWait)}`;
  return [
    element("strong", { class: "warning" }, `${formatNumber(queue_length)} waiting`, longest),
    details(nextWaiter && ["next: ", clientName(nextWaiter)]),
  ];
}
