// The buttons that change the range, the field to go to a time, and "Copy link".

import { element, update } from "./dom.js";
import { formatMilliseconds } from "./timeline-spans.js";

/** @import { Content } from "./types.js" */
/** @import { TimeRange } from "./timeline-types.js" */
/**
 * @typedef {object} Commands
 * @property {() => void} fit
 * @property {(duration?: number) => void} follow shows the present, by default at the current zoom
 * @property {(factor: number) => void} zoom
 * @property {(part: number) => void} pan
 * @property {(text: string) => boolean} goTo false if the text is no past time
 * @property {() => string} link
 */

const PRESETS_MS = [5, 30, 180, 1440].map((minutes) => minutes * 60_000);
export const ZOOM_FACTOR = 2;
export const PAN_PART = 0.25;

export class Toolbar {
  #commands;
  #ranges = element("div", { class: "segments", role: "group", "aria-label": "Range" });
  #moves = element("div", { class: "segments", role: "group", "aria-label": "Zoom and pan" });
  #message = element("p", { role: "status" });
  #time = element("input", { "aria-label": "Go to time", placeholder: "Go to hh:mm", autocomplete: "off" });
  element;

  /** @param {Commands} commands */
  constructor(commands) {
    this.#commands = commands;
    const form = element("form", { class: "segments" }, this.#time, element("button", {}, "Go"));
    form.addEventListener("submit", (event) => this.#goTo(event));
    const copy = button("Copy link", () => this.#copyLink());
    const further = element("div", { class: "further" }, this.#moves, form, copy);
    this.element = element("div", { class: "toolbar" }, this.#ranges, moreButton(), further, this.#message);
  }

  /** @param {TimeRange} range */
  show(range) {
    const { fit, follow, zoom, pan } = this.#commands;
    const presets = PRESETS_MS.map((duration) =>
      button(formatMilliseconds(duration), () => follow(duration), {
        "aria-pressed": String(!range.to && range.duration === duration),
      }),
    );
    update(this.#ranges, [
      button("Fit", fit, { title: "Show the incidents and long waits, or else all activity" }),
      presets,
    ]);
    update(this.#moves, [
      symbolButton("←", "Earlier", () => pan(-PAN_PART)),
      symbolButton("−", "Zoom out", () => zoom(ZOOM_FACTOR)),
      symbolButton("+", "Zoom in", () => zoom(1 / ZOOM_FACTOR)),
      symbolButton("→", "Later", () => pan(PAN_PART)),
      button("Now", () => follow(), { "aria-pressed": String(!range.to) }),
    ]);
  }

  /** @param {Content} message */
  report(message) {
    update(this.#message, message);
  }

  /** @param {SubmitEvent} event */
  #goTo(event) {
    event.preventDefault();
    const isValid = this.#commands.goTo(this.#time.value);
    this.#time.setAttribute("aria-invalid", String(!isValid));
    const help = "Enter a past time, such as 03:12, 03:12:45 or 2025-01-31 03:12. Add UTC if it is not local time.";
    this.report(!isValid && element("span", { class: "bad" }, help));
  }

  async #copyLink() {
    const link = this.#commands.link();
    try {
      await navigator.clipboard.writeText(link);
      this.report("The link to this range was copied.");
    } catch {
      // A page without HTTPS has no clipboard, except on localhost.
      const field = element("input", { readonly: "", value: link });
      this.#message.replaceChildren(element("label", {}, "Copy this link", field));
      field.focus();
      field.select();
    }
  }
}

/** @param {Content} content @param {() => void} action @param {Record<string, string>} [attributes] */
export function button(content, action, attributes) {
  const created = element("button", { type: "button", ...attributes }, content);
  created.onclick = () => action();
  return created;
}

/** On a narrow screen, the style sheet shows the further controls only while this button is expanded. */
function moreButton() {
  const toggle = () => more.setAttribute("aria-expanded", String(more.getAttribute("aria-expanded") === "false"));
  const more = button("More", toggle, { class: "more", "aria-expanded": "false" });
  return more;
}

/** @param {string} symbol @param {string} name @param {() => void} action */
function symbolButton(symbol, name, action) {
  return button(symbol, action, { "aria-label": name, title: name });
}
