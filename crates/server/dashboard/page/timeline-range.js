// Computes the range of time that the timeline shows.

import { allSpans, isBlocked, isTrouble, lengthOf } from "./timeline-spans.js";

/** @import { Interval, TimeRange, Timeline } from "./timeline-types.js" */

/** The server's bounds. */
const DURATION_MS_MIN = 1000;
const DURATION_MS_MAX = 31 * 86_400_000;
export const DEFAULT_DURATION_MS = 1_800_000;
/** In a shorter range that follows the present, the bars leave before they can be read. */
const LIVE_DURATION_MS_MIN = 60_000;
/** On each side of what a range is made for, as a part of its length. */
const MARGIN = 0.1;

/** The server takes whole seconds. @param {number} milliseconds */
export function boundedDuration(milliseconds) {
  return Math.ceil(Math.min(Math.max(milliseconds, DURATION_MS_MIN), DURATION_MS_MAX) / 1000) * 1000;
}

/** @param {TimeRange} range @param {number} now @returns {Interval} */
export function intervalOf({ to, duration }, now) {
  return { from: (to ?? now) - duration, to: to ?? now };
}

/** A range that reaches the present follows it. @param {Interval} interval @param {number} now @returns {TimeRange} */
export function rangeOf(interval, now) {
  const duration = Math.round(Math.min(Math.max(lengthOf(interval), DURATION_MS_MIN), DURATION_MS_MAX));
  const to = Math.round(Math.max((interval.from + interval.to + duration) / 2, DURATION_MS_MAX));
  return { to: to < now ? to : undefined, duration };
}

/**
 * @param {Interval} interval
 * @param {number} factor above 1 to see more
 * @param {number} anchor the position that stays in place, from 0 to 1
 * @returns {Interval}
 */
export function zoomed(interval, factor, anchor) {
  const length = Math.min(Math.max(lengthOf(interval) * factor, DURATION_MS_MIN), DURATION_MS_MAX);
  const to = interval.to - (lengthOf(interval) - length) * (1 - anchor);
  return { from: to - length, to };
}

/** @param {Interval} interval @param {number} part of its length; negative for earlier @returns {Interval} */
export function panned(interval, part) {
  const shift = lengthOf(interval) * part;
  return { from: interval.from + shift, to: interval.to + shift };
}

/** @param {Interval} interval @returns {Interval} */
export function withMargin(interval) {
  return zoomed(interval, 1 + 2 * MARGIN, 0.5);
}

/** @param {Interval[]} intervals at least one @returns {Interval} */
export function enclosing(intervals) {
  return intervals.reduce((a, b) => ({ from: Math.min(a.from, b.from), to: Math.max(a.to, b.to) }));
}

/** @param {number} time @param {Interval} interval @returns {number} from 0 to 1 */
export function positionOf(time, interval) {
  return Math.min(Math.max((time - interval.from) / lengthOf(interval), 0), 1);
}

/** @param {number} position from 0 to 1 @param {Interval} interval */
export function timeAt(position, interval) {
  return interval.from + position * lengthOf(interval);
}

/**
 * The range of the incidents and long waits, or else that in which anything happened. Leaders, standbys and other
 * holders that simply stay do not widen it, unless there is nothing else.
 * @param {Timeline} timeline
 * @returns {TimeRange}
 */
export function fittedRange(timeline) {
  const spans = allSpans(timeline);
  const eventful = spans.filter((span) => !span.isOpen || isBlocked(span));
  const shown = [spans.filter(isTrouble), eventful, spans].find((candidates) => candidates.length > 0);
  if (!shown) return { duration: DEFAULT_DURATION_MS };
  const { from, to } = enclosing(shown);
  const fitted = withMargin({ from: Math.max(from, timeline.from), to });
  const range = rangeOf(fitted, timeline.now);
  if (range.to) return range;
  return { duration: boundedDuration(Math.max(timeline.now - fitted.from, LIVE_DURATION_MS_MIN)) };
}

/** Ignores values that are not valid. @param {URLSearchParams} query @returns {TimeRange | undefined} */
export function rangeFromQuery(query) {
  const time = Date.parse(query.get("to") ?? "");
  const to = time >= DURATION_MS_MAX ? time : undefined;
  const duration = Number(query.get("duration")) * 1000;
  if (duration > 0) return { to, duration: Math.min(Math.max(duration, DURATION_MS_MIN), DURATION_MS_MAX) };
  return to ? { to, duration: DEFAULT_DURATION_MS } : undefined;
}

/** @param {TimeRange | undefined} range */
export function rangeToQuery(range) {
  return { to: range?.to && new Date(range.to).toISOString(), duration: range && range.duration / 1000 };
}
