// A list of locks and folders.

import { PAGE_MAX } from "./api.js";
import {
  badge,
  clientName,
  details,
  electionBadge,
  kindBadge,
  link,
  lockLink,
  recallBadge,
  remainder,
  table,
  waiterCount,
} from "./components.js";
import { element } from "./dom.js";
import { formatCount, formatDuration, formatNumber } from "./format.js";
import { runBadge } from "./runs.js";

/** @import { Content, Entry, Folder, Lock } from "./types.js" */

const HOLDERS_SHOWN_MAX = 2;

/**
 * @param {string} label
 * @param {Entry[]} entries
 * @param {{ roots?: Map<string, Content>, search?: string | null }} options `search` stays when a folder is opened
 */
export function lockTable(label, entries, { roots, search } = {}) {
  const heldFor = (/** @type {Entry} */ { lock }) => lock?.holders[0] && formatDuration(lock.holders[0].held_for);
  return table(label, entries, ({ lock, folder }) => (lock ? `lock ${lock.name}` : folder.prefix), [
    ["Lock", ({ lock, folder }) => (lock ? [lockLink(lock.name), " ", kindBadge(lock)] : folderLink(folder, search))],
    ["Holder", ({ lock, folder }) => (lock ? [holders(lock), details(roots?.get(lock.name))] : counts(folder)), "wide"],
    ["Held for", heldFor, "number"],
    ["Queue", ({ lock, folder }) => (lock ? queue(lock) : waiting(folder.waiters, undefined))],
  ]);
}

/** @param {Folder} folder @param {string | null | undefined} search */
function folderLink({ prefix }, search) {
  return [link("#locks", { prefix, search }, prefix), " ", badge("plain", "folder")];
}

/** @param {Folder} folder */
function counts({ locks, held }) {
  return `${formatCount(locks, "lock")}, ${formatNumber(held)} held`;
}

/** @param {Lock} lock */
function holders(lock) {
  if (lock.holders.length === 0) return unheld(lock);
  const shown = lock.holders.slice(0, HOLDERS_SHOWN_MAX);
  const lines = shown.map((holder) => element("div", {}, clientName(holder), " ", recallBadge(holder)));
  const isCutOff = lock.holders.length >= PAGE_MAX;
  const rest = `and at least ${formatNumber(lock.holders.length - shown.length)} more`;
  return [lines, isCutOff ? details(rest) : remainder(lock.holders.length, shown.length)];
}

/** @param {Lock} lock */
function unheld({ last_run, opens_in }) {
  if (last_run) return ["last run ", runBadge(last_run)];
  return opens_in > 0 ? badge("warning", `unavailable for ${formatDuration(opens_in)}`) : badge("good", "free");
}

/** @param {Lock} lock */
function queue(lock) {
  const lines = [lock.purpose === "election" && electionBadge(lock), waiting(waiterCount(lock), lock.longest_wait)];
  return lines.map((line) => line && element("div", {}, line));
}

/** @param {number} count @param {number | undefined} longest */
function waiting(count, longest) {
  const duration = longest !== undefined && `, longest ${formatDuration(longest)}`;
  return count > 0 && element("strong", { class: "warning" }, `${formatNumber(count)} waiting`, duration);
}
