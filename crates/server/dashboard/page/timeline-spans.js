// Converts responses to spans, and names what happened to a span.

import { formatClient, formatCount, formatDuration, isOfPool } from "./format.js";

/** @import { Interval, LaneResponse, Span, SpanResponse, TimeRange, Timeline, TimelineResponse } from "./timeline-types.js" */

const OUTCOMES = {
  released: "released",
  expired: "expired",
  session_ended: "session ended",
  broken: "broken",
  handed_over: "handed over",
  granted: "granted",
  left: "gave up",
};
/** The server prefers locks with such a wait to all that were only held. */
export const LONG_WAIT_MS_MIN = 1000;
/** What a client puts before its note if a run has not finished. */
export const RUN_MARK = /^(failed(, exit status \d+)?|stopped, (?<cause>[^:]*)): /;

/** @param {TimelineResponse} response @param {TimeRange} range that was requested @returns {Timeline} */
export function parseTimeline(response, range) {
  const now = Date.parse(response.now);
  return {
    from: Date.parse(response.from),
    to: Date.parse(response.to),
    now,
    isPresent: !range.to,
    changesSince: Date.parse(response.changes_since),
    hasMore: response.more,
    activity: response.activity,
    lanes: response.lanes.map((lane) => ({
      ...lane,
      spans: lane.spans.map((span) => parseSpan(span, lane, now)),
      actions: lane.actions.map((action) => ({ ...action, lock: lane.name, at: Date.parse(action.at) })),
    })),
  };
}

/** @param {Timeline} timeline */
export function allSpans(timeline) {
  return timeline.lanes.flatMap((lane) => lane.spans);
}

/** The identifier of a wait until it ends. @param {string} lock @param {string | undefined} owner */
export function openWaitId(lock, owner) {
  return `waiting.${owner}.${lock}`;
}

/** @param {Interval} interval */
export function lengthOf({ from, to }) {
  return to - from;
}

/** @param {Interval} a @param {Interval} b */
export function overlaps(a, b) {
  return a.from <= b.to && b.from <= a.to;
}

/** A grant that its holder has lost, or a run that did not finish. @param {Span} span */
export function isIncident({ ended, run }) {
  if (run && run.outcome !== "finished") return true;
  return ended === "broken" || ended === "expired" || ended === "session_ended";
}

/** A wait of one client that wants the lock now, unlike a standby. @param {Span} span */
export function isBlocked(span) {
  return span.kind === "wait" && !span.standby && !span.count;
}

/** An incident or a long wait. @param {Span} span */
export function isTrouble(span) {
  return isIncident(span) || (isBlocked(span) && lengthOf(span) >= LONG_WAIT_MS_MIN);
}

/** @param {Span} span */
export function roleOf(span) {
  if (span.kind === "wait") return span.standby ? "Standby" : isOfPool(span) ? "Wait for a pool" : "Wait";
  return span.purpose ? { election: "Leader", job: "Run" }[span.purpose] : "Grant";
}

/** @param {Span} span */
export function clientOf(span) {
  return span.count ? formatCount(span.count, span.kind) : formatClient(span);
}

/** @param {Span} span */
export function outcomeOf(span) {
  const { ended, run } = span;
  if (span.isOpen) return span.kind === "grant" ? "still held" : span.standby ? "on standby" : "still waiting";
  if (run && ended === "released") {
    return run.exit_status ? `${run.outcome}, exit status ${run.exit_status}` : run.outcome;
  }
  return ended ? OUTCOMES[ended] : "ended";
}

/** @param {Span} wait */
export function describeWait(wait) {
  const verb = wait.isOpen ? "waiting" : wait.ended === "left" ? "gave up after" : "waited";
  return `${verb} ${formatMilliseconds(lengthOf(wait))}`;
}

/** @param {number} milliseconds */
export function formatMilliseconds(milliseconds) {
  return formatDuration(milliseconds / 1000);
}

/** @param {SpanResponse} span @param {LaneResponse} lane @param {number} now @returns {Span} */
function parseSpan(span, lane, now) {
  const from = Date.parse(span.start);
  const to = Math.max(from, span.end ? Date.parse(span.end) : now);
  const lock = lane.name;
  // The start cannot serve: the server computes it from a length, so it varies by milliseconds until the span ends.
  const id =
    span.kind === "wait" && !span.end
      ? openWaitId(lock, span.owner)
      : `${span.kind}.${span.token ?? `${to}.${span.owner ?? from}`}.${lock}`;
  const mark = span.run && RUN_MARK.exec(span.note ?? "");
  const [note, reason] = [span.note?.slice(mark?.[0].length), span.reason ?? mark?.groups?.cause];
  return { ...span, id, note, reason, lock, purpose: lane.purpose, from, to, isOpen: !span.end };
}
