// The axis and the lanes, with the position of the keyboard in them.

import { withQuery } from "./api.js";
import { details } from "./components.js";
import { element, svgElement, update } from "./dom.js";
import { formatCount } from "./format.js";
import { listenForPanAndZoom, positionIn } from "./timeline-gestures.js";
import { ACTIVE_BAR_ID, axis, backdrop, track } from "./timeline-lanes.js";
import { layOut, nearest, within } from "./timeline-layout.js";
import { timeAt } from "./timeline-range.js";
import { lengthOf } from "./timeline-spans.js";
import { formatDateTime, formatZone } from "./timeline-time.js";
import { PAN_PART, ZOOM_FACTOR } from "./timeline-toolbar.js";

/** @import { Emphasis } from "./timeline-lanes.js" */
/** @import { Layout } from "./timeline-layout.js" */
/** @import { Interval, Lane, Span } from "./timeline-types.js" */
/**
 * @typedef {object} Commands
 * @property {(interval: Interval) => void} show
 * @property {() => Interval} interval
 * @property {(factor: number, time?: number) => void} zoom
 * @property {(part: number) => void} pan
 * @property {(span: Span) => void} select
 * @property {(span: Span) => void} open selects it, and moves the focus to its details
 * @property {(span: Span) => void} zoomTo
 * @property {() => void} draw
 */

/** Further lanes are drawn only near the screen, which keeps a drag fast. */
const LANES_ALWAYS_DRAWN = 8;
const NEAR_SCREEN_PIXELS = 200;
/** A click this near to a bar selects it. */
const CLICK_PIXELS_MAX = 12;

export class Plot {
  #commands;
  /** @type {{ lane: Lane, layout: Layout }[]} */
  #lanes = [];
  /** @type {[Lane[]?, string?]} */
  #laidOutFor = [];
  /** @type {Span | undefined} */
  #active;
  #blankLanes = new IntersectionObserver(
    (entries) => entries.some(({ isIntersecting }) => isIntersecting) && this.#commands.draw(),
    { rootMargin: `${NEAR_SCREEN_PIXELS / 2}px` },
  );
  #zone = element("small", {});
  #ticks = element("div", {});
  #backdrop = element("div", { class: "behind-lanes" });
  #grid = element("div", {
    role: "grid",
    tabindex: "0",
    "aria-label": "Timeline",
    "aria-describedby": "timeline-help",
  });
  element = element(
    "div",
    { class: "plot" },
    element("div", { class: "axis" }, this.#zone, this.#ticks),
    element("div", { class: "lanes" }, this.#backdrop, this.#grid),
  );

  /** @param {Commands} commands */
  constructor(commands) {
    this.#commands = commands;
    listenForPanAndZoom(this.#grid, { ...commands, box: () => this.#ticks.getBoundingClientRect() });
    this.#grid.addEventListener("click", (event) => this.#click(event));
    this.#grid.addEventListener("keydown", (event) => this.#press(event));
  }

  /** @param {Lane[]} lanes @param {number} changesSince @param {Emphasis} emphasis */
  draw(lanes, changesSince, emphasis) {
    if (lanes !== this.#laidOutFor[0] || emphasis.selectedId !== this.#laidOutFor[1]) {
      this.#lanes = lanes.map((lane) => ({ lane, layout: layOut(lane, emphasis.selectedId) }));
      this.#laidOutFor = [lanes, emphasis.selectedId];
    }
    const scale = { ...this.#commands.interval(), width: Math.max(this.#ticks.clientWidth, 1) };
    const nearScreen = new Set(
      [...this.#grid.children].filter(isNearScreen).map((row) => row.getAttribute("data-key")),
    );
    const rows = this.#lanes.map(({ lane, layout }, index) => {
      const isDrawn = index < LANES_ALWAYS_DRAWN || nearScreen.has(lane.name) || lane.name === this.#active?.lock;
      return element(
        "div",
        { role: "row", class: isDrawn ? "lane" : "lane blank", "data-key": lane.name },
        laneHeader(lane, within(layout.hidden, scale)),
        isDrawn
          ? track(lane, layout, scale, { ...emphasis, activeId: this.#active?.id })
          : svgElement("svg", { class: "track", height: String(layout.height), role: "none" }),
      );
    });
    update(this.#zone, formatZone(scale.to));
    update(this.#ticks, axis(scale));
    update(this.#backdrop, backdrop(scale, changesSince));
    update(this.#grid, rows.length > 0 ? rows : emptyRow(scale.to, changesSince));
    this.#blankLanes.disconnect();
    for (const row of this.#grid.querySelectorAll(".blank")) this.#blankLanes.observe(row);
    if (document.getElementById(ACTIVE_BAR_ID)) this.#grid.setAttribute("aria-activedescendant", ACTIVE_BAR_ID);
    else this.#grid.removeAttribute("aria-activedescendant");
  }

  /** Moves the position of the keyboard. @param {Span} span */
  activate(span) {
    this.#active = span;
    // Screen readers announce another bar only if the attribute changes.
    this.#grid.removeAttribute("aria-activedescendant");
    this.#commands.draw();
    document.getElementById(ACTIVE_BAR_ID)?.closest(".lane")?.scrollIntoView({ block: "nearest" });
  }

  focus() {
    this.#grid.focus({ preventScroll: true });
  }

  /** @param {MouseEvent} event */
  #click(event) {
    const span = this.#spanAt(event);
    if (span?.count) this.#commands.zoomTo(span);
    else if (span && event.detail < 2) this.#commands.select(span);
    // The first click can have scrolled another bar under the pointer.
    else if (span && this.#active) this.#commands.zoomTo(this.#active);
  }

  /** @param {MouseEvent} event */
  #spanAt({ target, clientX, clientY }) {
    const clicked = /** @type {Element} */ (target);
    const box = clicked.closest(".track")?.getBoundingClientRect();
    const name = clicked.closest(".lane")?.getAttribute("data-key");
    const { lane, layout } = this.#lanes.find(({ lane }) => lane.name === name) ?? {};
    if (!box || !lane || !layout) return undefined;
    const id = clicked.closest("[data-span]")?.getAttribute("data-span");
    if (id) return lane.spans.find((span) => span.id === id);
    const interval = this.#commands.interval();
    const time = timeAt(positionIn(box, clientX), interval);
    const reach = (CLICK_PIXELS_MAX * lengthOf(interval)) / box.width;
    const row = layout.rows.find(({ y, height }) => clientY - box.top <= y + height) ?? layout.rows.at(-1);
    return nearest(within(row?.spans ?? [], { from: time - reach, to: time + reach }), time);
  }

  /** @param {KeyboardEvent} event */
  #press(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const interval = this.#commands.interval();
    const lanes = this.#lanes
      .map(({ layout }) =>
        within(
          layout.rows.flatMap((row) => row.spans),
          interval,
        ).sort((a, b) => a.from - b.from),
      )
      .filter((spans) => spans.length > 0);
    const laneIndex = lanes.findIndex((spans) => spans.some(({ id }) => id === this.#active?.id));
    const spans = lanes[laneIndex] ?? [];
    const index = spans.findIndex(({ id }) => id === this.#active?.id);
    const active = spans.at(index);
    const time = active && (Math.max(active.from, interval.from) + Math.min(active.to, interval.to)) / 2;
    const move = (/** @type {Span | undefined} */ span) => {
      const next = active ? span : lanes[0]?.[0];
      if (next) this.activate(next);
    };
    const { zoom, pan, open, zoomTo } = this.#commands;
    const enter = () => active && (active.count ? zoomTo(active) : open(active));
    /** @type {Record<string, () => void>} */
    const actions = {
      ArrowLeft: () => (event.shiftKey ? pan(-PAN_PART) : move(spans[index - 1])),
      ArrowRight: () => (event.shiftKey ? pan(PAN_PART) : move(spans[index + 1])),
      ArrowUp: () => move(nearest(lanes[laneIndex - 1] ?? [], time ?? 0)),
      ArrowDown: () => move(nearest(lanes[laneIndex + 1] ?? [], time ?? 0)),
      Home: () => move(spans[0]),
      End: () => move(spans.at(-1)),
      "+": () => zoom(1 / ZOOM_FACTOR, time),
      "=": () => zoom(1 / ZOOM_FACTOR, time),
      "-": () => zoom(ZOOM_FACTOR, time),
      Enter: enter,
      " ": enter,
    };
    if (!Object.hasOwn(actions, event.key)) return;
    event.preventDefault();
    actions[event.key]();
  }
}

/** @param {Lane} lane @param {Span[]} hidden for which there is no row */
function laneHeader({ name, purpose, truncated, blocker }, hidden) {
  // The keyboard reaches the lock from the details of a bar.
  const link = element("a", { href: withQuery("#lock", { name }), dir: "auto", title: name, tabindex: "-1" }, name);
  const notes = details(
    purpose,
    hidden.length > 0 && `${formatCount(hidden.length, "bar")} hidden`,
    truncated && "incomplete",
  );
  const chain = blocker === undefined ? {} : { class: "in-chain", title: `In a wait chain behind ${blocker}` };
  return element("div", { role: "rowheader", ...chain }, link, notes);
}

/** @param {Element} row */
function isNearScreen(row) {
  const { top, bottom } = row.getBoundingClientRect();
  return bottom > -NEAR_SCREEN_PIXELS && top < innerHeight + NEAR_SCREEN_PIXELS;
}

/** @param {number} to @param {number} changesSince */
function emptyRow(to, changesSince) {
  const text =
    to < changesSince
      ? `This range is not stored. The history begins at ${formatDateTime(changesSince)}.`
      : "Nothing was found in this range. Zoom out, or change the filter.";
  return element("div", { role: "row" }, element("p", { role: "gridcell", class: "no-lanes" }, text));
}
