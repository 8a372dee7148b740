// Turns drags, pinches and the wheel into changes of the shown interval.

import { panned, timeAt, zoomed } from "./timeline-range.js";

/** @import { Interval } from "./timeline-types.js" */
/**
 * @typedef {object} Viewport
 * @property {() => DOMRect} box of the tracks
 * @property {() => Interval} interval
 * @property {(interval: Interval) => void} show
 */

/** A shorter move of the pointer is a click. */
const DRAG_PIXELS_MIN = 5;
const WHEEL_LINE_PIXELS = 16;
/** One notch of a wheel moves about 100 pixels, and a pinch on a touchpad a few at a time. */
const WHEEL_ZOOM_PIXELS_MAX = 40;
const WHEEL_ZOOM_RATE = 0.01;

/** Dragging pans; pinching, and the wheel with Ctrl, zoom. @param {HTMLElement} surface @param {Viewport} viewport */
export function listenForPanAndZoom(surface, viewport) {
  surface.addEventListener("wheel", (event) => turnWheel(event, viewport), { passive: false });
  /** The last position of each pointer that is down. @type {Map<number, number>} */
  const pointers = new Map();
  surface.addEventListener("pointerdown", (event) => {
    if (event.isPrimary) pointers.clear();
    if (event.button === 0) pointers.set(event.pointerId, event.clientX);
  });
  surface.addEventListener("pointermove", ({ pointerId, clientX, buttons }) => {
    const previous = pointers.get(pointerId);
    if (previous === undefined || buttons === 0) return;
    if (!surface.hasPointerCapture(pointerId)) {
      if (Math.abs(clientX - previous) < DRAG_PIXELS_MIN) return;
      // The surface outlasts the bar under the pointer, and gets the click that ends the drag.
      surface.setPointerCapture(pointerId);
    }
    pointers.set(pointerId, clientX);
    const other = [...pointers].find(([id]) => id !== pointerId)?.[1];
    const box = viewport.box();
    if (other === undefined) {
      viewport.show(panned(viewport.interval(), (previous - clientX) / box.width));
    } else if (Math.min(Math.abs(previous - other), Math.abs(clientX - other)) > DRAG_PIXELS_MIN) {
      const factor = Math.abs((previous - other) / (clientX - other));
      viewport.show(zoomed(viewport.interval(), factor, positionIn(box, other)));
    }
  });
  for (const type of /** @type {const} */ (["pointerup", "pointercancel"])) {
    surface.addEventListener(type, ({ pointerId }) => pointers.delete(pointerId));
  }
}

/**
 * Dragging selects an interval, and a click moves the shown one there.
 * @param {HTMLElement} strip
 * @param {() => Interval} whole what the strip shows
 * @param {Viewport} viewport
 */
export function listenForSelection(strip, whole, viewport) {
  let startX = 0;
  const timeOf = (/** @type {number} */ x) => timeAt(positionIn(strip.getBoundingClientRect(), x), whole());
  strip.addEventListener("pointerdown", ({ pointerId, clientX, button }) => {
    if (button !== 0) return;
    startX = clientX;
    strip.setPointerCapture(pointerId);
  });
  strip.addEventListener("pointermove", ({ pointerId, clientX }) => {
    if (!strip.hasPointerCapture(pointerId) || Math.abs(clientX - startX) < DRAG_PIXELS_MIN) return;
    viewport.show({ from: timeOf(Math.min(startX, clientX)), to: timeOf(Math.max(startX, clientX)) });
  });
  strip.addEventListener("click", ({ clientX }) => {
    if (Math.abs(clientX - startX) >= DRAG_PIXELS_MIN) return;
    const { from, to } = viewport.interval();
    const half = Math.min(to - from, (whole().to - whole().from) / 4) / 2;
    viewport.show({ from: timeOf(clientX) - half, to: timeOf(clientX) + half });
  });
}

/** @param {DOMRect} box @param {number} x @returns {number} from 0 to 1 */
export function positionIn(box, x) {
  return Math.min(Math.max((x - box.left) / box.width, 0), 1);
}

/** The wheel alone scrolls the page. @param {WheelEvent} event @param {Viewport} viewport */
function turnWheel(event, viewport) {
  const unit = event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : WHEEL_LINE_PIXELS;
  const [x, y] = [event.deltaX * unit, event.deltaY * unit];
  const box = viewport.box();
  if (event.ctrlKey || event.metaKey) {
    const pixels = Math.sign(y) * Math.min(Math.abs(y), WHEEL_ZOOM_PIXELS_MAX);
    viewport.show(zoomed(viewport.interval(), Math.exp(pixels * WHEEL_ZOOM_RATE), positionIn(box, event.clientX)));
  } else if (event.shiftKey || Math.abs(x) > Math.abs(y)) {
    viewport.show(panned(viewport.interval(), (x || y) / box.width));
  } else {
    return;
  }
  event.preventDefault();
}
