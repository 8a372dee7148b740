// Reads lists that the server returns in pages. Any of them can be slow or large, so all are throttled.

import { get, withQuery } from "./api.js";
import { throttled } from "./throttle.js";

/** @import { Query } from "./api.js" */
/** @import { Listed } from "./types.js" */
/**
 * `next`: where it was cut off. `incomplete`: the server has not stored all items.
 * @template Item
 * @typedef {{ items: Item[], next: string | null, incomplete?: boolean }} List
 */

/** Requests for one list. */
const PAGES_MAX = 5;

/**
 * Reads `query.limit` items. A page can be shorter or empty: the server bounds its work, and leaves out what the key
 * may not see.
 * @template {keyof Listed} Field
 * @param {string} path
 * @param {Field} field of the response
 * @param {Query & { limit: number }} query
 */
export function readPage(path, field, query) {
  return readList(path, field, query, query.limit);
}

/**
 * Reads as much of a list as is allowed, for a filter or an order that the server does not have.
 * @template {keyof Listed} Field
 * @param {string} path
 * @param {Field} field of the response
 * @param {Query & { limit: number }} query
 */
export function readPages(path, field, query) {
  return readList(path, field, query, query.limit * PAGES_MAX);
}

/**
 * @template {keyof Listed} Field
 * @param {string} path
 * @param {Field} field
 * @param {Query & { limit: number }} query
 * @param {number} wanted
 * @returns {Promise<List<Listed[Field]>>}
 */
function readList(path, field, query, wanted) {
  return throttled(`${wanted} ${withQuery(path, query)}`, async () => {
    /** @type {Listed[Field][]} */
    const items = [];
    let after = query.after;
    let incomplete = false;
    for (let count = 1; ; count++) {
      /** @type {Record<Field, Listed[Field][]> & { next: string | null, incomplete?: boolean }} */
      const page = await get(withQuery(path, { ...query, after }));
      items.push(...page[field]);
      incomplete ||= page.incomplete === true;
      if (!page.next || items.length >= wanted || count === PAGES_MAX) return { items, next: page.next, incomplete };
      after = page.next;
    }
  });
}
