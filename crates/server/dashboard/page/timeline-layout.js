// Orders the lanes, and places the spans of each in rows: grants above, waits below. Heights are pixels.

import { stepsOf } from "./timeline-blame.js";
import { isBlocked, LONG_WAIT_MS_MIN, lengthOf, overlaps } from "./timeline-spans.js";

/** @import { Blame } from "./timeline-blame.js" */
/** @import { Interval, Lane, Span } from "./timeline-types.js" */
/** @typedef {{ y: number, height: number, spans: Span[] }} Row Its spans do not overlap. */
/** @typedef {{ rows: Row[], height: number, hidden: Span[] }} Layout */

const ROW_HEIGHTS = { grant: 22, wait: 15 };
const ROWS_MAX = 4;
/** The waits of one lane whose chains decide about the order. */
const CHAINS_MAX = 2;
const GAP = 2;
const PADDING = 6;

/**
 * The lanes of wait chains come first, each below the lane that blocked it. Otherwise the order stays.
 * @param {Lane[]} lanes
 * @param {Blame} blame
 */
export function inChainOrder(lanes, blame) {
  const blockers = findBlockers(lanes, blame);
  /** @type {(lane: Lane) => Lane[]} */
  const withBlocked = (lane) => [
    { ...lane, blocker: blockers.get(lane.name) },
    ...lanes.filter(({ name }) => blockers.get(name) === lane.name).flatMap(withBlocked),
  ];
  const groups = lanes.filter(({ name }) => !blockers.has(name)).map(withBlocked);
  return [...groups.filter(({ length }) => length > 1), ...groups.filter(({ length }) => length === 1)].flat();
}

/**
 * Longer spans get their rows first, so that those for which no row is left are the short ones.
 * @param {Lane} lane
 * @param {string} [selectedId] of a span that always gets a row
 * @returns {Layout}
 */
export function layOut(lane, selectedId) {
  const priority = (/** @type {Span} */ span) => (span.id === selectedId ? Number.MAX_VALUE : lengthOf(span));
  /** @type {Layout} */
  const layout = { rows: [], height: PADDING, hidden: [] };
  for (const kind of /** @type {const} */ (["grant", "wait"])) {
    const spans = lane.spans.filter((span) => span.kind === kind);
    let stacked = stack(spans);
    if (stacked.hidden.length > 0) stacked = stack(spans.sort((a, b) => priority(b) - priority(a)));
    if (kind === "grant" && spans.length === 0) stacked.rows.push([]);
    for (const row of stacked.rows) {
      layout.rows.push({ y: layout.height, height: ROW_HEIGHTS[kind], spans: row });
      layout.height += ROW_HEIGHTS[kind] + GAP;
    }
    layout.hidden.push(...stacked.hidden);
  }
  layout.height += PADDING - GAP;
  return layout;
}

/** Joins spans that are at most `gap` apart. @param {Span[]} spans by start @param {number} gap @returns {Interval[]} */
export function joined(spans, gap) {
  /** @type {Interval[]} */
  const runs = [];
  for (const { from, to } of spans) {
    const last = runs.at(-1);
    if (last && from - last.to <= gap) last.to = Math.max(last.to, to);
    else runs.push({ from, to });
  }
  return runs;
}

/** @param {Span[]} spans @param {number} time @returns {Span | undefined} */
export function nearest(spans, time) {
  const distance = (/** @type {Span} */ span) => Math.max(span.from - time, time - span.to, 0);
  return spans.reduce((best, span) => (distance(span) < distance(best) ? span : best), spans[0]);
}

/** @param {Span[]} spans @param {Interval} interval */
export function within(spans, interval) {
  return spans.filter((span) => overlaps(span, interval));
}

/**
 * For each lock in a chain, the next one towards the root that has a lane. The longer wait decides between two chains,
 * and there is no cycle.
 * @param {Lane[]} lanes
 * @param {Blame} blame
 */
function findBlockers(lanes, blame) {
  /** @type {Map<string, string>} */
  const blockers = new Map();
  /** @type {(lock: string) => string} */
  const rootOf = (lock) => {
    const blocker = blockers.get(lock);
    return blocker === undefined ? lock : rootOf(blocker);
  };
  const names = new Set(lanes.map(({ name }) => name));
  for (const wait of longWaits(lanes.flatMap(({ spans }) => longWaits(spans).slice(0, CHAINS_MAX)))) {
    const [root] = blame.rootsOf(wait);
    const locks = (root ? stepsOf(root.chain) : []).map(({ grant }) => grant.lock).filter((lock) => names.has(lock));
    for (const [index, blocker] of locks.slice(1).entries()) {
      if (!blockers.has(locks[index]) && rootOf(blocker) !== locks[index]) blockers.set(locks[index], blocker);
    }
    // Each further wait could take as long.
    if (blame.isCutOff) break;
  }
  return blockers;
}

/** Longest first. Short waits would reorder the lanes all the time. @param {Span[]} spans */
function longWaits(spans) {
  const waits = spans.filter((span) => isBlocked(span) && lengthOf(span) >= LONG_WAIT_MS_MIN);
  return waits.sort((a, b) => lengthOf(b) - lengthOf(a));
}

/** Puts each span into the first row with room for it. @param {Span[]} spans */
function stack(spans) {
  /** @type {Span[][]} */
  const rows = [];
  const hidden = [];
  for (const span of spans) {
    if (rows.some((row) => insert(row, span))) continue;
    if (rows.length < ROWS_MAX) rows.push([span]);
    else hidden.push(span);
  }
  return { rows, hidden };
}

/** @param {Span[]} row by start @param {Span} span @returns {boolean} whether there was room */
function insert(row, span) {
  let index = row.length;
  while (index > 0 && row[index - 1].to > span.from) index--;
  if (index < row.length && row[index].from < span.to) return false;
  row.splice(index, 0, span);
  return true;
}
