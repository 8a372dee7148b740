// The view of the timeline, and the single lane on the view of a lock.

import { withQuery } from "./api.js";
import { emptyState, prefixFilter, searchFilter } from "./components.js";
import { byId, element } from "./dom.js";
import { formatError } from "./format.js";
import { loadIncidents } from "./incidents-view.js";
import { currentQuery, TimelineElement } from "./timeline-element.js";
import { axis, backdrop, track } from "./timeline-lanes.js";
import { layOut } from "./timeline-layout.js";
import { DEFAULT_DURATION_MS, fittedRange, intervalOf, rangeFromQuery, rangeToQuery } from "./timeline-range.js";
import { formatMilliseconds } from "./timeline-spans.js";
import { formatInterval, formatZone } from "./timeline-time.js";

/** @import { Content, View } from "./types.js" */

/** @type {View} */
export const timelineView = {
  section: "timeline",
  title: (query) => (query.get("name") ? `Timeline of ${query.get("name")}` : "Timeline"),
  filters: (query) => (query.get("name") ? allLocksLink() : [searchFilter(query), prefixFilter(query)]),
  async load({ info, query }) {
    const shown = byId("content").firstElementChild;
    const timeline = shown instanceof TimelineElement ? shown : new TimelineElement(query);
    await timeline.refresh({ prefix: query.get("prefix"), name: query.get("name"), search: query.get("search") }, info);
    return [timeline, await loadEarlierIncidents(query, Date.parse(info.changes_since))];
  },
};

/** Those of the chosen range, or else the latest. @param {URLSearchParams} query @param {number} changesSince */
function loadEarlierIncidents(query, changesSince) {
  const range = rangeFromQuery(query);
  const { from, to } = range ? intervalOf(range, Date.now()) : { from: 0, to: changesSince };
  if (from >= changesSince || query.has("search")) return undefined;
  const names = query.get("name") ? { name: query.get("name") } : { prefix: query.get("prefix") };
  const [first, last] = [from, Math.min(to, changesSince)].map((time) => new Date(time).toISOString());
  return loadIncidents("Incidents before the history", { ...names, from: first, to: last });
}

/**
 * The recent past of one lock, with a link to its timeline.
 * @param {import("./timeline-types.js").Timeline | Error | undefined} timeline
 * @param {string} name
 * @returns {Content}
 */
export function lockTimeline(timeline, name) {
  if (!timeline) return emptyState("Loading…");
  if (timeline instanceof Error) return emptyState(formatError(timeline));
  const link = element("a", { href: withQuery("#timeline", { name }) }, "Open the timeline");
  const [lane] = timeline.lanes;
  if (!lane) return emptyState(`It was not held in the last ${formatMilliseconds(DEFAULT_DURATION_MS)}. `, link);
  const range = fittedRange(timeline);
  const scale = { ...intervalOf(range, timeline.now), width: byId("content").clientWidth };
  const picture = element(
    "div",
    { class: "lanes", "aria-hidden": "true" },
    element("div", { class: "behind-lanes" }, backdrop(scale, timeline.changesSince)),
    track(lane, layOut(lane), scale, {}),
  );
  picture.onclick = ({ target }) => {
    const selected = /** @type {Element} */ (target).closest("[data-span]")?.getAttribute("data-span");
    location.hash = withQuery("#timeline", { name, ...rangeToQuery(range), selected });
  };
  const caption = element("small", {}, `${formatInterval(scale)}, ${formatZone(scale.to)} · `, link);
  return element("div", { class: "lock-lane" }, element("div", { class: "frame" }, axis(scale), picture), caption);
}

/** Keeps the range, which changes after the link is made. */
function allLocksLink() {
  const link = element("a", { href: "#timeline" }, "All locks");
  link.onclick = () => {
    link.href = withQuery("#timeline", { ...Object.fromEntries(currentQuery()), name: null });
  };
  return link;
}
