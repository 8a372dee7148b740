// Holds what the timeline has read: an overview, the range, and what is needed to explain the spans in it.

import { Blame } from "./timeline-blame.js";
import { notableEvents } from "./timeline-events.js";
import { inChainOrder } from "./timeline-layout.js";
import { enclosing } from "./timeline-range.js";
import { Poll, readTimeline } from "./timeline-source.js";
import { allSpans, isTrouble, LONG_WAIT_MS_MIN, lengthOf, openWaitId } from "./timeline-spans.js";

/** @import { Explanation } from "./timeline-details.js" */
/** @import { Filter, Span, TimeRange, Timeline } from "./timeline-types.js" */

const LANES_MAX = 50;
const OVERVIEW_LANES_MAX = 20;
const CONTEXT_LANES_MAX = 100;
const OVERVIEW_DURATION_MS_MIN = 60_000;
const OVERVIEW_DELAY_MS_MIN = 5000;
/** A little below the second between two refreshes of the page, so that each of them reads. */
const PRESENT_DELAY_MS_MIN = 900;
/** For a past range with spans that can still end. */
const UNFINISHED_DELAY_MS_MIN = 5000;
const PAST_DELAY_MS_MIN = 60_000;
/** For a context that ends at the present, which has moved on since its spans were read. */
const CONTEXT_MARGIN_MS = 15_000;

export class HistoryReader {
  #overviews = new Poll(() => OVERVIEW_DELAY_MS_MIN);
  #ranges = new Poll(delayMsMin);
  #contexts = new Poll(delayMsMin);
  /** @type {History | undefined} */
  #last;

  /** All of the stored past. @param {Filter} filter @param {number} storedMs */
  readOverview(filter, storedMs) {
    const duration = Math.max(storedMs, OVERVIEW_DURATION_MS_MIN);
    return this.#overviews.get(filter, () => readTimeline(filter, { duration }, OVERVIEW_LANES_MAX));
  }

  /**
   * Returns the same object while nothing new was read, and nothing if a later call asks for something else.
   * @param {Filter} filter
   * @param {TimeRange} range
   * @param {string | undefined} selectedId
   */
  async read(filter, range, selectedId) {
    const timeline = await this.#ranges.get([filter, range], () => readTimeline(filter, range, LANES_MAX));
    if (!timeline) return undefined;
    const last = this.#last;
    const events = timeline === last?.timeline ? last.events : notableEvents(timeline);
    const shown = findSpan(allSpans(timeline), selectedId);
    const selected = shown ?? last?.find(selectedId);
    const isFiltered = Object.values(filter).some(Boolean);
    const unexplained = [...events.spans, ...(selected ? [selected] : [])].filter(
      (span) => isFiltered || !isExplainedBy(timeline, span) || (span === selected && !shown),
    );
    const ids = unexplained.map(({ id }) => id);
    const context = ids.length > 0 ? await this.#contexts.get(ids, () => readContext(unexplained)) : undefined;
    if (ids.length > 0 && !context) return undefined;
    if (timeline !== last?.timeline || context !== last.context) {
      this.#last = new History(timeline, events, context, isFiltered, unexplained);
    }
    return this.#last;
  }
}

export class History {
  #isFiltered;
  #explainedIds;
  #spans;

  /**
   * @param {Timeline} timeline
   * @param {import("./timeline-events.js").NotableEvents} events
   * @param {Timeline | undefined} context all locks, without the filter: the root of a wait can hold any of them
   * @param {boolean} isFiltered
   * @param {Span[]} explained the spans for which the context was read
   */
  constructor(timeline, events, context, isFiltered, explained) {
    this.timeline = timeline;
    this.events = events;
    this.context = context;
    this.#isFiltered = isFiltered;
    this.#explainedIds = new Set(explained.map(({ id }) => id));
    const spans = [...explained, ...(context ? allSpans(context) : []), ...allSpans(timeline)];
    this.#spans = reconciled(spans, Math.max(timeline.now, context?.now ?? 0));
    this.blame = new Blame(this.#spans, timeline.changesSince);
    this.lanes = inChainOrder(timeline.lanes, this.blame);
  }

  /** @param {string | undefined} id */
  find(id) {
    return findSpan(this.#spans, id);
  }

  /** @param {Span} span @returns {Explanation | undefined} nothing if more must be read for it */
  explain(span) {
    const source = this.#explainedIds.has(span.id) ? this.context : undefined;
    if (!source && (this.#isFiltered || !isExplainedBy(this.timeline, span))) return undefined;
    const roots = span.kind === "wait" ? this.blame.rootsOf(span) : [];
    const blocked = span.kind === "grant" ? this.blame.blockedBy(span) : [];
    const limits = [
      this.blame.isBeforeChanges(span) && "It began before the stored changes, so waits can be missing.",
      source && mayLackWaits(source, span) && "Too many locks had waiters to compare all, so a chain can go further.",
      this.blame.isCutOff && "There are too many chains to follow all of them.",
    ];
    const isItsWait = (/** @type {Span} */ { kind, lock, token }) =>
      kind === "wait" && lock === span.lock && token === span.token;
    const wait = span.kind === "grant" && span.token !== undefined ? this.#spans.find(isItsWait) : undefined;
    return { roots, blocked, wait, limits: limits.filter((limit) => typeof limit === "string") };
  }
}

/** Keeps one of each span from responses of different times. @param {Span[]} spans @param {number} now */
function reconciled(spans, now) {
  /** @type {Map<string, Span>} */
  const byId = new Map();
  for (const span of spans) {
    // What goes on must end at the same time, or a wait would seem to outlast its cause.
    if (byId.get(span.id)?.isOpen !== false) byId.set(span.id, span.isOpen ? { ...span, to: now } : span);
  }
  for (const { lock, owner, from, to } of spans.filter((span) => span.kind === "wait" && !span.isOpen)) {
    const open = byId.get(openWaitId(lock, owner));
    if (open && open.from < (from + to) / 2) byId.delete(open.id);
  }
  return [...byId.values()];
}

/** Also finds a wait that has ended since it was selected. @param {Span[]} spans @param {string | undefined} id */
function findSpan(spans, id) {
  if (id === undefined) return undefined;
  const isItsEnd = (/** @type {Span} */ span) => span.kind === "wait" && openWaitId(span.lock, span.owner) === id;
  return spans.find((span) => span.id === id) ?? spans.filter(isItsEnd).sort((a, b) => b.from - a.from)[0];
}

/** @param {Timeline} timeline @param {Span} span */
function isExplainedBy(timeline, span) {
  return !timeline.hasMore && timeline.from <= span.from && (span.to <= timeline.to || timeline.isPresent);
}

/**
 * Whether waits that matter for a span can be missing. A lane with neither a long wait nor an incident shows that all
 * locks with long waits have a lane.
 * @param {Timeline} timeline
 * @param {Span} span
 */
function mayLackWaits({ hasMore, lanes }, span) {
  return hasMore && (lengthOf(span) < LONG_WAIT_MS_MIN || lanes.every((lane) => lane.spans.some(isTrouble)));
}

/** @param {Span[]} spans */
function readContext(spans) {
  const interval = enclosing(spans);
  const isOpen = spans.some((span) => span.isOpen);
  const range = isOpen
    ? { duration: lengthOf(interval) + CONTEXT_MARGIN_MS }
    : { to: interval.to, duration: lengthOf(interval) };
  return readTimeline({}, range, CONTEXT_LANES_MAX);
}

/** @param {Timeline} timeline */
function delayMsMin(timeline) {
  if (timeline.isPresent) return PRESENT_DELAY_MS_MIN;
  return allSpans(timeline).some((span) => span.isOpen) ? UNFINISHED_DELAY_MS_MIN : PAST_DELAY_MS_MIN;
}
