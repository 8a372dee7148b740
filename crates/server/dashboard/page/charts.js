// Small charts of the recent past: grants, waiters and the longest wait.

import { withQuery } from "./api.js";
import { details } from "./components.js";
import { element, svgElement } from "./dom.js";
import { formatDuration, formatError, formatNumber } from "./format.js";
import { percentOf, unstored } from "./timeline-lanes.js";
import { DEFAULT_DURATION_MS, rangeToQuery, withMargin } from "./timeline-range.js";
import { formatMilliseconds, lengthOf } from "./timeline-spans.js";
import { formatClock, ticksOf } from "./timeline-time.js";

/** @import { Content } from "./types.js" */
/** @import { Filter, Timeline } from "./timeline-types.js" */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {"grants" | "waiters" | "longest_wait"} series
 * @property {string} style
 * @property {(value: number) => number} roundUp to a step of the vertical axis
 * @property {(value: number) => string} format
 * @property {(values: number[]) => string} summary
 */

/** So that a small value beside a large one is still seen. */
const COLUMN_PERCENT_MIN = 3;
const VALUE_STEPS = 2;
const TIME_TICKS_MAX = 4;
const DAY_SECONDS = 86_400;
const DURATION_STEPS_SECONDS = [
  15,
  30,
  ...[1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60),
];
/** @type {Chart[]} */
const CHARTS = [
  {
    title: "Grants",
    series: "grants",
    style: "held",
    roundUp: (count) => roundNumberUp(Math.max(count, 1)),
    format: formatNumber,
    summary: (values) => `${formatNumber(values.reduce((sum, value) => sum + value, 0))} in all`,
  },
  {
    title: "Average waiters",
    series: "waiters",
    style: "waiting",
    roundUp: (average) => roundNumberUp(Math.max(average, 0.1)),
    format: formatAverage,
    summary: (values) => `up to ${formatAverage(Math.max(...values))}`,
  },
  {
    title: "Waiting time",
    series: "longest_wait",
    style: "waiting",
    roundUp: roundDurationUp,
    format: formatDuration,
    summary: (values) => `up to ${formatDuration(Math.max(...values))}`,
  },
];

/**
 * Has the same size while it loads, so that the page below does not move.
 * @param {Timeline | Error | undefined} result
 * @param {Filter} filter with which it was read
 * @returns {Content}
 */
export function activityCharts(result, filter) {
  const timeline = result instanceof Error ? undefined : result;
  const charts = CHARTS.map((chart) =>
    element(
      "figure",
      {},
      element(
        "figcaption",
        {},
        chart.title,
        " ",
        element("strong", {}, timeline ? chart.summary(timeline.activity[chart.series]) : "–"),
      ),
      svgElement("svg", { "aria-hidden": "true" }, timeline && plot(chart, timeline, filter)),
    ),
  );
  const caption = details(
    `The last ${formatMilliseconds(DEFAULT_DURATION_MS)}`,
    timeline && `a column is ${formatDuration(timeline.activity.step)}`,
    timeline && timeline.changesSince > timeline.from && `stored since ${formatClock(timeline.changesSince)}`,
    result instanceof Error && formatError(result),
    element("a", { href: withQuery("#timeline", { ...filter }), "data-key": "timeline" }, "Show on the timeline"),
  );
  return element("div", { class: "charts", "data-key": "charts" }, charts, caption);
}

/** @param {Chart} chart @param {Timeline} timeline @param {Filter} filter */
function plot(chart, timeline, filter) {
  const step = chart.roundUp(Math.max(...timeline.activity[chart.series]) / VALUE_STEPS || 1);
  return [
    unstored(timeline, timeline.changesSince),
    valueAxis(chart, step),
    timeAxis(timeline),
    columns(chart, timeline, filter, VALUE_STEPS * step),
  ];
}

/** @param {Chart} chart @param {number} step */
function valueAxis({ format }, step) {
  const ticks = Array.from({ length: VALUE_STEPS + 1 }, (_, index) => {
    const y = `${100 - (100 * index) / VALUE_STEPS}%`;
    return [svgElement("line", { x2: "100%", y1: y, y2: y }), svgElement("text", { x: "-6", y }, format(index * step))];
  });
  return svgElement("g", { class: "value-axis" }, ticks);
}

/** @param {Timeline} timeline */
function timeAxis(timeline) {
  const ticks = ticksOf(timeline, TIME_TICKS_MAX).map(({ time, label }) => {
    const x = percentOf(time, timeline);
    return [svgElement("line", { x1: x, x2: x, y2: "100%" }), svgElement("text", { x, y: "100%", dy: "16" }, label)];
  });
  return svgElement("g", { class: "time-axis" }, ticks);
}

/**
 * Each column is a link to its time, for the mouse only.
 * @param {Chart} chart
 * @param {Timeline} timeline
 * @param {Filter} filter
 * @param {number} top the value of a column of full height
 */
function columns({ series, style, format }, timeline, filter, top) {
  const values = timeline.activity[series];
  const stepMs = timeline.activity.step * 1000;
  return values.map((value, index) => {
    if (value === 0) return undefined;
    const from = timeline.from + index * stepMs;
    const shown = withMargin({ from, to: from + stepMs });
    const range = rangeToQuery({ to: Math.min(shown.to, timeline.now), duration: lengthOf(shown) });
    const x = `${(100 * index) / values.length}%`;
    const height = Math.max((100 * value) / top, COLUMN_PERCENT_MIN);
    return svgElement(
      "a",
      { href: withQuery("#timeline", { ...filter, ...range }), tabindex: "-1", class: style },
      svgElement("title", {}, `${formatClock(from)} to ${formatClock(from + stepMs)}: ${format(value)}`),
      svgElement("rect", { class: "target", x, width: `${100 / values.length}%`, height: "100%" }),
      svgElement("rect", {
        class: "column",
        x,
        y: `${100 - height}%`,
        width: `${80 / values.length}%`,
        height: `${height}%`,
      }),
    );
  });
}

/** To 1, 2 or 5 times a power of ten. @param {number} value above 0 */
function roundNumberUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((factor) => factor * power >= value) ?? 10);
}

/** @param {number} seconds */
function roundDurationUp(seconds) {
  if (seconds <= 10) return roundNumberUp(Math.max(seconds * 1000, 1)) / 1000;
  return DURATION_STEPS_SECONDS.find((step) => step >= seconds) ?? DAY_SECONDS * Math.ceil(seconds / DAY_SECONDS);
}

/** A short wait must not be rounded to no wait. @param {number} average */
function formatAverage(average) {
  return formatNumber(average > 0 ? Math.max(average, 0.1) : 0);
}
