// Lost locks and long waits of the recent past, for the first page. Their causes are on the timeline.

import { attribution, badge, clientName, details, link, lockLink, section, table } from "./components.js";
import { outcomeBadge } from "./timeline-details.js";
import { notableEvents } from "./timeline-events.js";
import { DEFAULT_DURATION_MS, rangeOf, rangeToQuery, withMargin } from "./timeline-range.js";
import { formatMilliseconds, isTrouble, lengthOf } from "./timeline-spans.js";
import { formatClock } from "./timeline-time.js";

/** @import { Span, Timeline } from "./timeline-types.js" */

const ROWS_OF_KIND_MAX = 3;

/** Jobs and present waits have their own lists. @param {Timeline | Error | undefined} timeline */
export function recentIncidents(timeline) {
  if (!timeline || timeline instanceof Error) return undefined;
  const ended = notableEvents(timeline).spans.filter((span) => !span.isOpen && !span.run);
  const losses = ended.filter((span) => span.kind === "grant");
  const waits = ended.filter((span) => span.kind === "wait" && isTrouble(span));
  const rows = [losses, waits].flatMap((spans) => spans.slice(0, ROWS_OF_KIND_MAX));
  if (rows.length === 0) return undefined;
  const title = `Lost locks and long waits in the last ${formatMilliseconds(DEFAULT_DURATION_MS)}`;
  const query = (/** @type {Span} */ span) => ({
    ...rangeToQuery(rangeOf(withMargin(span), timeline.now)),
    selected: span.id,
  });
  const content = table(title, rows, (span) => span.id, [
    ["Ended", (span) => link("#timeline", query(span), formatClock(span.to)), "narrow"],
    ["Lock", (span) => lockLink(span.lock)],
    ["Client", clientName],
    ["Event", eventOf, "wide"],
  ]);
  const isComplete = rows.length === losses.length + waits.length;
  return section(title, content, details(!isComplete && link("#timeline", {}, "More on the timeline")));
}

/** @param {Span} span */
function eventOf(span) {
  if (span.kind === "wait") return badge("warning", `waited ${formatMilliseconds(lengthOf(span))}`);
  return [outcomeBadge(span), " ", attribution(span.by, span.reason)];
}
