// Small charts of the recent past: grants, waiters and the longest wait.

import { withQuery } from "./api.js";
import { details } from "./components.js";
import { element, svgElement } from "./dom.js";
import { formatDuration, formatError, formatNumber } from "./format.js";
import { unstored } from "./timeline-lanes.js";
import { DEFAULT_DURATION_MS, rangeToQuery, withMargin } from "./timeline-range.js";
import { formatMilliseconds, lengthOf } from "./timeline-spans.js";
import { formatClock } from "./timeline-time.js";

/** @import { Content } from "./types.js" */
/** @import { Filter, Timeline } from "./timeline-types.js" */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {"grants" | "waiters" | "longest_wait"} series
 * @property {string} style
 * @property {(value: number) => string} format
 * @property {(values: number[]) => string} summary
 */

/** So that a small value beside a large one is still seen. */
const COLUMN_PERCENT_MIN = 5;
/** @type {Chart[]} */
const CHARTS = [
  {
    title: "Grants",
    series: "grants",
    style: "held",
    format: formatNumber,
    summary: (values) => `${formatNumber(values.reduce((sum, value) => sum + value, 0))} in all`,
  },
  {
    title: "Average waiters",
    series: "waiters",
    style: "waiting",
    format: formatAverage,
    summary: (values) => `up to ${formatAverage(Math.max(...values))}`,
  },
  {
    title: "Waiting time",
    series: "longest_wait",
    style: "waiting",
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
      svgElement("svg", { "aria-hidden": "true" }, timeline && columns(chart, timeline, filter)),
    ),
  );
  const caption = details(
    `The last ${formatMilliseconds(DEFAULT_DURATION_MS)}`,
    timeline && timeline.changesSince > timeline.from && `stored since ${formatClock(timeline.changesSince)}`,
    result instanceof Error && formatError(result),
    element("a", { href: withQuery("#timeline", { ...filter }), "data-key": "timeline" }, "Show on the timeline"),
  );
  return element("div", { class: "charts", "data-key": "charts" }, charts, caption);
}

/** Each column is a link to its time, for the mouse only. @param {Chart} chart @param {Timeline} timeline @param {Filter} filter */
function columns({ series, style, format }, timeline, filter) {
  const values = timeline.activity[series];
  const peak = Math.max(...values);
  const stepMs = timeline.activity.step * 1000;
  const links = values.map((value, index) => {
    if (value === 0) return undefined;
    const from = timeline.from + index * stepMs;
    const shown = withMargin({ from, to: from + stepMs });
    const range = rangeToQuery({ to: Math.min(shown.to, timeline.now), duration: lengthOf(shown) });
    const x = `${(100 * index) / values.length}%`;
    const height = Math.max((100 * value) / peak, COLUMN_PERCENT_MIN);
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
  return [unstored(timeline, timeline.changesSince), links];
}

/** A short wait must not be rounded to no wait. @param {number} average */
function formatAverage(average) {
  return formatNumber(average > 0 ? Math.max(average, 0.1) : 0);
}
