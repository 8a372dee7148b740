// Repeats slow and large reads less often than the page updates, so that an open dashboard does not slow locking.

/** The time between two reads, as a multiple of the time that the last one took. */
const DELAY_FACTOR = 10;
const BYTES_PER_MS_MAX = 50;

/** @type {Map<string, { result: Promise<unknown>, readAt: number, usedAt: number, dueAt: number }>} */
const reads = new Map();

/**
 * The last result for the key, or a new one if it is due.
 * @template T
 * @param {string} key
 * @param {() => Promise<T>} read
 * @returns {Promise<T>}
 */
export async function throttled(key, read) {
  const now = performance.now();
  const last = reads.get(key);
  if (last && now < last.dueAt) {
    last.usedAt = now;
    return /** @type {Promise<T>} */ (last.result);
  }
  const entry = { result: read(), readAt: now, usedAt: now, dueAt: Number.POSITIVE_INFINITY };
  reads.set(key, entry);
  try {
    const result = await entry.result;
    const tookMs = performance.now() - now;
    entry.dueAt = now + tookMs + Math.max(tookMs * DELAY_FACTOR, JSON.stringify(result).length / BYTES_PER_MS_MAX);
    return result;
  } catch (error) {
    entry.dueAt = 0;
    throw error;
  }
}

/** Deletes the results that were not used since a time of `performance.now()`. */
export function forgetReads(usedBefore = Number.POSITIVE_INFINITY) {
  for (const [key, { usedAt }] of reads) {
    if (usedAt < usedBefore) reads.delete(key);
  }
}

export function oldestReadAgeMs() {
  return Math.max(0, ...[...reads.values()].map(({ readAt }) => performance.now() - readAt));
}
