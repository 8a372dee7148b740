// Elements that the views of tables, resources and consumers share.

import { details, tabs } from "./components.js";
import { element } from "./dom.js";
import { formatNumber } from "./format.js";

const PREVIEW_CHARACTERS_MAX = 100;
const VALUE_CHARACTERS_MAX = 100_000;

/** @param {"Tables" | "Resources" | "Consumers"} current */
export function dataTabs(current) {
  const links = ["Tables", "Resources", "Consumers"].map((text) => ({
    text,
    href: `#${text.toLowerCase()}`,
    isCurrent: text === current,
  }));
  return tabs("Kinds of data", links);
}

/** @param {unknown} value */
export function valuePreview(value) {
  const text = JSON.stringify(value);
  return element("code", {}, text.slice(0, PREVIEW_CHARACTERS_MAX), text.length > PREVIEW_CHARACTERS_MAX && "…");
}

/** @param {unknown} value */
export function valueBlock(value) {
  const text = JSON.stringify(value, undefined, 2);
  const count = `These are the first ${formatNumber(VALUE_CHARACTERS_MAX)} of ${formatNumber(text.length)} characters`;
  return [
    element("pre", {}, text.slice(0, VALUE_CHARACTERS_MAX)),
    details(text.length > VALUE_CHARACTERS_MAX && count),
  ];
}
