// The table of notable events in the range.

import {
  attribution,
  badge,
  clientName,
  details,
  emptyState,
  link,
  lockLink,
  remainder,
  section,
  table,
} from "./components.js";
import { element } from "./dom.js";
import { formatCount } from "./format.js";
import { outcomeBadge } from "./timeline-details.js";
import { enclosing } from "./timeline-range.js";
import { allSpans, describeWait, formatMilliseconds, isBlocked, isIncident, lengthOf } from "./timeline-spans.js";
import { formatDateTime } from "./timeline-time.js";
import { button } from "./timeline-toolbar.js";

/** @import { Blame } from "./timeline-blame.js" */
/** @import { Content } from "./types.js" */
/** @import { Action, Interval, Span, Timeline } from "./timeline-types.js" */
/** @typedef {{ spans: Span[], actions: Action[], total: number }} NotableEvents */
/** @typedef {{ reveal(span: Span, interval: Interval): void, zoomTo(interval: Interval): void }} Commands */
/** @typedef {{ key: string, at: number, open(): void, lock: string, event: Content, client?: Content, cause: Content }} Row */

const INCIDENTS_MAX = 20;
const ACTIONS_MAX = 10;
const WAITS_MAX = 5;
/** Shorter waits are not notable. */
const WAIT_MS_MIN = 100;
/** On each side of an action that is opened. */
const ACTION_MARGIN_MS = 30_000;

/** The latest incidents and actions of operators, and the longest waits with and without success. @param {Timeline} timeline */
export function notableEvents(timeline) {
  const spans = allSpans(timeline);
  const incidents = spans.filter(isIncident).sort((a, b) => b.to - a.to);
  const actions = timeline.lanes.flatMap((lane) => lane.actions).sort((a, b) => b.at - a.at);
  const longest = spans
    .filter((span) => isBlocked(span) && !isIncident(span) && lengthOf(span) >= WAIT_MS_MIN)
    .sort((a, b) => lengthOf(b) - lengthOf(a));
  const waits = [true, false].flatMap((hasLeft) =>
    longest.filter(({ ended }) => (ended === "left") === hasLeft).slice(0, WAITS_MAX),
  );
  return {
    spans: [...incidents.slice(0, INCIDENTS_MAX), ...waits],
    actions: actions.slice(0, ACTIONS_MAX),
    total: incidents.length + actions.length + waits.length,
  };
}

/** @param {NotableEvents} events @param {Blame} blame @param {Commands} commands */
export function eventTable({ spans, actions, total }, blame, commands) {
  const rows = [
    ...spans.map((span) => spanRow(span, blame, commands)),
    ...actions.map((action) => actionRow(action, commands)),
  ].sort((a, b) => a.at - b.at);
  const title = "Notable events";
  if (rows.length === 0) return section(title, emptyState("This range has no break, expiry, failed job or long wait."));
  const content = table(title, rows, (row) => row.key, [
    ["Time", (row) => button(formatDateTime(row.at), row.open, { class: "link" }), "narrow"],
    ["Event", (row) => row.event],
    ["Lock", (row) => lockLink(row.lock)],
    ["Client", (row) => row.client],
    ["Cause", (row) => row.cause, "wide"],
  ]);
  return section(title, content, remainder(total, rows.length));
}

/** @param {Span} span @param {Blame} blame @param {Commands} commands @returns {Row} */
function spanRow(span, blame, commands) {
  const row = { key: span.id, open: () => commands.reveal(span, span), lock: span.lock, client: clientName(span) };
  const duration = formatMilliseconds(lengthOf(span));
  if (span.kind === "wait") {
    const [root] = blame.rootsOf(span);
    const share = root && details(`holder of ${root.grant.lock}`, `${formatMilliseconds(root.blockedMs)} of the wait`);
    const cause = root
      ? [
          root.isCertain ? "blocked by " : "possibly blocked by ",
          clientName(root.grant),
          share,
          blame.isCutOff && details("not all chains were followed"),
        ]
      : ["root unknown", details(link("#incidents", { name: span.lock }, "Stored incidents"))];
    return {
      ...row,
      at: span.from,
      event: badge(span.ended === "left" ? "bad" : "warning", describeWait(span)),
      cause,
    };
  }
  const blocked = blame.blockedBy(span);
  const effect =
    blocked.length > 0 &&
    `blocked ${blame.isBeforeChanges(span) ? "at least " : ""}${formatCount(blocked.length, "waiter")} for up to ${formatMilliseconds(blocked[0].blockedMs)}`;
  const cause = [
    attribution(span.by, span.reason) ?? (span.reason && element("bdi", {}, span.reason)),
    details(`held for ${duration}`, effect),
  ];
  // The ends of the waits show how the queue cleared, unless they would make the grant small.
  const waits = blocked.map(({ wait }) => wait).filter((wait) => lengthOf(wait) <= 2 * lengthOf(span));
  const open = () => commands.reveal(span, enclosing([span, ...waits]));
  return { ...row, open, at: span.to, event: outcomeBadge(span), cause };
}

/** @param {Action} action @param {Commands} commands @returns {Row} */
function actionRow({ at, action, lock, by, reason }, commands) {
  const open = () => commands.zoomTo({ from: at - ACTION_MARGIN_MS, to: at + ACTION_MARGIN_MS });
  return { key: `${at} ${lock}`, at, open, lock, event: badge("plain", action), cause: attribution(by, reason) };
}
