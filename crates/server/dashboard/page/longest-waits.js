// Orders locks by their longest wait. A list has no queues, so each lock costs a request, and the results are cached.
//
// A cached wait, plus the time since it was read, is never too short: at worst that waiter has left. So it is enough to
// read again the locks that are on top by the cache.

import { ignore, listLocks, PAGE_MAX, readLock } from "./api.js";
import { ROWS_MAX } from "./components.js";

/** @import { Lock, Waiter } from "./types.js" */
/** @typedef {Lock & { longestWait?: number, nextWaiter?: Waiter }} ListedLock */

const CACHE_AGE_SECONDS_MAX = 5;

/** @type {Map<string, { version: string, readAt: number, waited: number, nextWaiter?: Waiter }>} */
const cache = new Map();

/**
 * The locks with waiters, longest wait first; at the end those whose queue has not been read yet.
 * @param {string | null} prefix
 * @returns {Promise<ListedLock[]>}
 */
export async function listByLongestWait(prefix) {
  const { locks } = await listLocks({ prefix, state: "waited", sort: "waiters", limit: PAGE_MAX });
  const names = new Set(locks.map((lock) => lock.name));
  for (const name of cache.keys()) {
    if (!names.has(name)) cache.delete(name);
  }
  const unread = locks.filter((lock) => !cache.has(lock.name)).slice(0, ROWS_MAX);
  const outdated = sortByCache(locks).slice(0, ROWS_MAX).filter(isOutdated);
  await Promise.all([...outdated, ...unread].map(readQueue));
  return sortByCache(locks);
}

/** @param {Lock[]} locks @returns {ListedLock[]} */
function sortByCache(locks) {
  const now = nowSeconds();
  const listed = locks.map((lock) => {
    const entry = cache.get(lock.name);
    return { ...lock, longestWait: entry && entry.waited + now - entry.readAt, nextWaiter: entry?.nextWaiter };
  });
  return listed.sort((a, b) => (b.longestWait ?? -1) - (a.longestWait ?? -1));
}

/** @param {Lock} lock */
function isOutdated(lock) {
  const entry = cache.get(lock.name);
  return entry && (entry.version !== versionOf(lock) || nowSeconds() - entry.readAt > CACHE_AGE_SECONDS_MAX);
}

/** @param {Lock} listed */
async function readQueue({ name }) {
  // With a low request rate, the remaining queues are read by later refreshes.
  const lock = await readLock(name).catch(ignore(429));
  if (!lock) return;
  const waited = Math.max(0, ...lock.queue.map((waiter) => waiter.waited));
  const nextWaiter = lock.queue.find((waiter) => !waiter.absent);
  cache.set(name, { version: versionOf(lock), readAt: nowSeconds(), waited, nextWaiter });
}

/** Differs after most changes of the queue. @param {Lock} lock */
function versionOf(lock) {
  return `${lock.latest_token} ${lock.queue_length}`;
}

function nowSeconds() {
  return performance.now() / 1000;
}
