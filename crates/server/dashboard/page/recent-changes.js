// Reads the last changes. The server reads only forward from a time, so this searches for a time with enough changes
// after it, and not too many.

import { download, withQuery } from "./api.js";

/** @import { Change } from "./types.js" */
/** @typedef {{ kind: string, prefix: string | null }} ChangeFilter */
/** @typedef {{ changes: Change[], cursor?: string }} RecentChanges Oldest first. Later ones are after `cursor`. */

/** Bounds of one attempt. */
const CHANGES_MAX = 1000;
const BYTES_MAX = 4 << 20;
/** Bounds of the search. Halving reaches a millisecond within a day in 27 attempts. */
const ATTEMPTS_MAX = 32;
const SEARCH_MS_MAX = 5000;
const FIRST_AGE_MS = 250;
const AGE_FACTOR = 8;

/**
 * @param {ChangeFilter} filter
 * @param {string} since the time from which the server has all changes
 * @param {number} wanted
 * @param {AbortSignal} signal
 * @returns {Promise<RecentChanges & { isComplete: boolean }>} `isComplete`: no earlier change is stored
 */
export async function readRecentChanges(filter, since, wanted, signal) {
  const deadline = performance.now() + SEARCH_MS_MAX;
  const { recent: all, now } = await readFrom(filter, since);
  if (all) return { ...all, isComplete: true };
  /** @type {RecentChanges} */
  let best = { changes: [] };
  let [shortAge, longAge] = [0, now - Date.parse(since)];
  for (let attempt = 0; attempt < ATTEMPTS_MAX && performance.now() < deadline; attempt++) {
    signal.throwIfAborted();
    const age = Math.min(shortAge * AGE_FACTOR || FIRST_AGE_MS, (shortAge + longAge) / 2);
    const { recent } = await readFrom(filter, new Date(now - age).toISOString());
    if (recent) [best, shortAge] = [recent, age];
    else longAge = age;
    if (best.changes.length >= wanted || longAge - shortAge < 1) break;
  }
  return { ...best, isComplete: false };
}

/**
 * Reads up to the present second. No `recent` if that is too much. `now` is by the server's clock.
 * @param {ChangeFilter} filter
 * @param {string} time
 * @returns {Promise<{ recent?: RecentChanges, now: number }>}
 */
async function readFrom(filter, time) {
  /** @type {Change[]} */
  const changes = [];
  let [cursor, bytes] = [time, 0];
  for (;;) {
    const { headers, text } = await download(withQuery("v1/changes", { ...filter, after: cursor, hold: "0" }));
    const now = Date.parse(headers.get("Date") ?? "") || Date.now();
    /** @type {{ changes: Change[], cursor: string }} */
    const page = JSON.parse(text);
    changes.push(...page.changes);
    cursor = page.cursor;
    bytes += text.length;
    const last = page.changes.at(-1);
    if (!last || Date.parse(last.at ?? "") >= now) return { recent: { changes, cursor }, now };
    if (changes.length > CHANGES_MAX || bytes > BYTES_MAX) return { now };
  }
}
