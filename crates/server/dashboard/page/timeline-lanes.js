// Draws the axis and the lanes. Positions are attributes of SVG elements, because the policy forbids inline styles.

import { element, svgElement } from "./dom.js";
import { formatCount } from "./format.js";
import { joined, within } from "./timeline-layout.js";
import { positionOf } from "./timeline-range.js";
import {
  clientOf,
  describeWait,
  formatMilliseconds,
  isIncident,
  lengthOf,
  outcomeOf,
  roleOf,
} from "./timeline-spans.js";
import { formatClock, formatDateTime, ticksOf } from "./timeline-time.js";

/** @import { Layout, Row } from "./timeline-layout.js" */
/** @import { Action, Interval, Lane, Span } from "./timeline-types.js" */
/** @typedef {Interval & { width: number }} Scale The interval that a track of `width` pixels shows. */
/**
 * @typedef {object} Emphasis
 * @property {string} [selectedId]
 * @property {string} [activeId] where the keyboard is
 * @property {Set<string>} [relatedIds] what blocked the selected span, or was blocked by it
 */

export const ACTIVE_BAR_ID = "active-bar";
/** Of each sort, in one lane. */
const BARS_MAX = 40;
const TICK_WIDTH_MIN = 90;
const BAR_WIDTH_MIN = 3;
const LABEL_WIDTH_MIN = 56;
const LABEL_PADDING = 6;
/** Between a label and another bar, so that it is clear to which bar the label belongs. */
const LABEL_DISTANCE = 32;
const MARK_RADIUS = 8;
/** As in the style sheet. */
const LABEL_FONTS = { grant: "12px system-ui, sans-serif", wait: "11px system-ui, sans-serif" };

const ruler = /** @type {CanvasRenderingContext2D} */ (element("canvas", {}).getContext("2d"));

/** @param {Scale} scale */
export function axis(scale) {
  const labels = ticksOf(scale, scale.width / TICK_WIDTH_MIN)
    .filter(({ time }) => pixelOf(time, scale) > 28 && pixelOf(time, scale) < scale.width - 28)
    .map(({ time, label }) => svgElement("text", { x: percentOf(time, scale), y: "17" }, label));
  return svgElement("svg", { class: "ticks", "aria-hidden": "true" }, labels);
}

/** Lines at the ticks, and shading before the stored changes. @param {Scale} scale @param {number} changesSince */
export function backdrop(scale, changesSince) {
  const lines = ticksOf(scale, scale.width / TICK_WIDTH_MIN).map(({ time }) =>
    svgElement("line", { x1: percentOf(time, scale), x2: percentOf(time, scale), y2: "100%" }),
  );
  return svgElement("svg", { class: "backdrop", "aria-hidden": "true" }, unstored(scale, changesSince), lines);
}

/** @param {Interval} interval @param {number} changesSince */
export function unstored(interval, changesSince) {
  const size = { width: percentOf(changesSince, interval), height: "100%" };
  return changesSince > interval.from && svgElement("rect", { class: "unstored", ...size });
}

/**
 * The longest spans and the incidents are elements with labels. The others of a row are one shape, which keeps a page
 * with 50,000 spans fast.
 * @param {Lane} lane
 * @param {Layout} layout
 * @param {Scale} scale
 * @param {Emphasis} emphasis
 */
export function track(lane, layout, scale, emphasis) {
  const rows = layout.rows.map((row) => ({ ...row, spans: within(row.spans, scale) }));
  const visible = rows.flatMap((row) => row.spans);
  const own = chooseBars(visible, emphasis);
  const actions = lane.actions.filter(({ at }) => scale.from <= at && at <= scale.to).slice(-BARS_MAX);
  return svgElement(
    "svg",
    { class: emphasis.relatedIds?.size ? "track explained" : "track", height: String(layout.height), role: "none" },
    rows.map((row) => remainingSpans(row, own, scale)),
    rows.map((row) => bars(row, own, scale, emphasis)),
    rows.map((row) =>
      row.spans
        .filter((span) => own.has(span) && isIncident(span) && span.to <= scale.to)
        .map((span) => incidentMark(percentOf(span.to, scale), row.y + row.height / 2, span.id)),
    ),
    actions.map((action) => actionMark(action, scale)),
  );
}

/** A cross in a circle. @param {string} x @param {number} y @param {string} [spanId] */
export function incidentMark(x, y, spanId) {
  return svgElement(
    "svg",
    { class: "incident-mark", x, y: String(y), "data-span": spanId, "aria-hidden": "true" },
    svgElement("circle", { r: String(MARK_RADIUS) }),
    svgElement("path", { d: "M-3-3 3 3M3-3-3 3" }),
  );
}

/** @param {number} time @param {Interval} interval */
export function percentOf(time, interval) {
  return `${(100 * positionOf(time, interval)).toFixed(3)}%`;
}

/** @param {Span[]} spans @param {Emphasis} emphasis */
function chooseBars(spans, { selectedId, activeId, relatedIds }) {
  if (spans.length <= BARS_MAX) return new Set(spans);
  return new Set([
    ...spans.filter(({ id }) => id === selectedId || id === activeId),
    ...spans.filter(({ id }) => relatedIds?.has(id)).slice(0, BARS_MAX),
    ...spans.filter(isIncident).slice(-BARS_MAX),
    ...[...spans].sort((a, b) => lengthOf(b) - lengthOf(a)).slice(0, BARS_MAX),
  ]);
}

/** @param {Row} row @param {Set<Span>} own @param {Scale} scale */
function remainingSpans(row, own, scale) {
  const spans = row.spans.filter((span) => !own.has(span));
  if (spans.length === 0) return undefined;
  const pixelMs = lengthOf(scale) / scale.width;
  const isDense = spans.length > scale.width / BAR_WIDTH_MIN;
  const shapes = (isDense ? joined(spans, pixelMs) : spans).map(({ from, to }) => {
    const x = pixelOf(from, scale);
    return `M${x.toFixed(1)} 0h${Math.max(0.5, pixelOf(to, scale) - x).toFixed(1)}v1H${x.toFixed(1)}z`;
  });
  const box = { y: String(row.y), height: String(row.height), viewBox: `0 0 ${scale.width} 1` };
  return svgElement(
    "svg",
    { ...box, class: `dense ${styleOf(spans[0])}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    svgElement("path", { d: shapes.join("") }),
  );
}

/** @param {Row} row @param {Set<Span>} own @param {Scale} scale @param {Emphasis} emphasis */
function bars(row, own, scale, emphasis) {
  let usedUntil = 0;
  return row.spans.map((span, index) => {
    const start = pixelOf(span.from, scale);
    const end = Math.max(pixelOf(span.to, scale), start + BAR_WIDTH_MIN);
    const mark = isIncident(span) ? MARK_RADIUS : 0;
    const next = row.spans[index + 1];
    const inside = { from: Math.max(start, usedUntil), to: end - mark };
    const before = { from: usedUntil && usedUntil + LABEL_DISTANCE, to: Math.min(start, end - mark) };
    const after = { from: end + mark, to: next ? pixelOf(next.from, scale) - LABEL_DISTANCE : scale.width };
    usedUntil = end + mark;
    if (!own.has(span)) return undefined;
    const label = placeLabel(span, inside, after, before);
    usedUntil = Math.max(usedUntil, label?.to ?? 0);
    const percent = (/** @type {number} */ pixels) => `${((100 * pixels) / scale.width).toFixed(3)}%`;
    const box = { x: percent(Math.min(start, scale.width - BAR_WIDTH_MIN)), width: percent(end - start) };
    return svgElement(
      "g",
      barAttributes(span, emphasis),
      svgElement("title", {}, describe(span)),
      svgElement("rect", { ...box, y: String(row.y), height: String(row.height), rx: "3" }),
      label &&
        svgElement(
          "text",
          { x: percent(label.from), y: String(row.y + row.height / 2), "aria-hidden": "true" },
          label.text,
        ),
    );
  });
}

/** @param {Span} span @param {Emphasis} emphasis */
function barAttributes(span, { selectedId, activeId, relatedIds }) {
  const isUnrelated = relatedIds && relatedIds.size > 0 && !relatedIds.has(span.id) && span.id !== selectedId;
  return {
    id: span.id === activeId ? ACTIVE_BAR_ID : undefined,
    class: `bar ${span.kind} ${styleOf(span)}${isIncident(span) ? " incident" : ""}${isUnrelated ? " unrelated" : ""}`,
    role: "gridcell",
    "aria-selected": String(span.id === selectedId),
    "data-key": span.id,
    "data-span": span.id,
  };
}

/** @param {Span} span */
function styleOf(span) {
  if (span.kind === "wait") return span.standby ? "standby" : "waiting";
  return span.purpose === "election" ? "leader" : "held";
}

/** @param {Span} span */
function describe(span) {
  const time = `${formatMilliseconds(lengthOf(span))} from ${formatClock(span.from)}`;
  if (span.count) return `${formatCount(span.count, span.kind)} of ${span.lock}, ${time}`;
  return `${roleOf(span)}: ${clientOf(span)}, ${span.lock}, ${time}, ${outcomeWithKey(span)}`;
}

/** @param {Span} span */
function outcomeWithKey(span) {
  return span.by ? `${outcomeOf(span)} by ${span.by}` : outcomeOf(span);
}

/**
 * The first place with room for the whole label, or else the widest place.
 * @param {Span} span
 * @param {Interval} inside in pixels, like the other places
 * @param {Interval} after
 * @param {Interval} before
 */
function placeLabel(span, inside, after, before) {
  const places = [inside, after, before];
  const widest = places.reduce((a, b) => (lengthOf(b) > lengthOf(a) ? b : a));
  if (lengthOf(widest) < LABEL_WIDTH_MIN) return undefined;
  ruler.font = LABEL_FONTS[span.kind];
  const [whole, short] = labelsOf(span);
  const needed = ruler.measureText(whole).width + 2 * LABEL_PADDING;
  const fitting = places.find((place) => lengthOf(place) >= needed);
  const place = fitting ?? widest;
  const text = fitting ? whole : shortened(short, lengthOf(place) - 2 * LABEL_PADDING);
  const { width } = ruler.measureText(text);
  const from = place === before ? place.to - LABEL_PADDING - width : place.from + LABEL_PADDING;
  return { text, from, to: from + width };
}

/** The whole label, and one that begins with what matters most. @param {Span} span */
function labelsOf(span) {
  // Isolated, so that right-to-left text of a client does not reorder the words around it.
  const client = `\u2068${clientOf(span)}\u2069`;
  const duration = formatMilliseconds(lengthOf(span));
  if (span.count) return [client, client];
  if (isIncident(span)) return [`${client} · ${duration} · ${outcomeWithKey(span)}`, `${outcomeOf(span)} · ${client}`];
  if (span.purpose === "election") return [`${client} · ${roleOf(span).toLowerCase()}`, client];
  if (span.kind === "wait") return [`${client} · ${describeWait(span)}`, client];
  return [`${client} · ${duration}${span.run ? ` · ${outcomeOf(span)}` : ""}`, client];
}

/** @param {string} text @param {number} widthMax */
function shortened(text, widthMax) {
  let characters = [...text];
  let candidate = text;
  for (let { width } = ruler.measureText(text); width > widthMax && characters.length > 0; ) {
    characters = characters.slice(0, Math.max(0, Math.floor((characters.length * widthMax) / width) - 1));
    candidate = `${characters.join("")}…`;
    width = ruler.measureText(candidate).width;
  }
  return candidate;
}

/** @param {Action} action @param {Scale} scale */
function actionMark({ at, action, by }, scale) {
  return svgElement(
    "svg",
    { class: "action-mark", x: percentOf(at, scale), "aria-hidden": "true" },
    svgElement("title", {}, `${action}${by ? ` by ${by}` : ""}, ${formatDateTime(at)}`),
    svgElement("path", { d: "M-6 0H6L0 9Z" }),
  );
}

/** @param {number} time @param {Scale} scale */
function pixelOf(time, scale) {
  return positionOf(time, scale) * scale.width;
}
