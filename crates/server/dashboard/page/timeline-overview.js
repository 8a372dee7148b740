// Draws all of the stored past in one strip, with the part that the lanes show.

import { svgElement } from "./dom.js";
import { incidentMark, percentOf, unstored } from "./timeline-lanes.js";
import { positionOf } from "./timeline-range.js";
import { allSpans, isIncident, overlaps } from "./timeline-spans.js";
import { ticksOf } from "./timeline-time.js";

/** @import { Interval, Timeline } from "./timeline-types.js" */

const COLUMN_HEIGHT_MAX = 24;
const BASELINE = 28;
const TICK_WIDTH_MIN = 110;
/** Marks that are closer are drawn as one. */
const MARK_DISTANCE_MIN = 12;

/** @param {Timeline} overview @param {Interval} shown @param {number} width in pixels */
export function overviewStrip(overview, shown, width) {
  const labels = ticksOf(overview, width / TICK_WIDTH_MIN)
    .filter(({ time }) => Math.abs(positionOf(time, overview) - 0.5) < 0.5 - 28 / width)
    .map(({ time, label }) => svgElement("text", { x: percentOf(time, overview), y: "41" }, label));
  const incidents = allSpans(overview).filter(isIncident);
  const marks = new Map(
    incidents.map(({ to }) => [Math.round((positionOf(to, overview) * width) / MARK_DISTANCE_MIN), to]),
  );
  const part = Math.max(positionOf(shown.to, overview) - positionOf(shown.from, overview), 2 / width);
  const window = { x: percentOf(shown.from, overview), width: `${100 * part}%`, height: "100%" };
  return svgElement(
    "svg",
    { class: "strip", "aria-hidden": "true" },
    unstored(overview, overview.changesSince),
    overlaps(shown, overview) && svgElement("rect", { class: "window", ...window }),
    columns(overview.activity.grants, "held", 0.1),
    columns(overview.activity.waiters, "waiting", 0.5),
    labels,
    [...marks.values()].map((time) => incidentMark(percentOf(time, overview), 12)),
  );
}

/** @param {number[]} values @param {string} style @param {number} offset within a step, as a part of it */
function columns(values, style, offset) {
  const peak = Math.max(...values);
  const shapes = values.map((value, index) =>
    value > 0 ? `M${index + offset} ${BASELINE}h.4v-${Math.max(2, (COLUMN_HEIGHT_MAX * value) / peak)}h-.4` : "",
  );
  const box = { height: String(BASELINE), viewBox: `0 0 ${values.length} ${BASELINE}`, preserveAspectRatio: "none" };
  return svgElement("svg", { class: `columns ${style}`, ...box }, svgElement("path", { d: shapes.join("") }));
}
