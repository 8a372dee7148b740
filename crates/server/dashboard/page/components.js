// Elements that several views use.

import { PAGE_MAX, withQuery } from "./api.js";
import { element } from "./dom.js";
import { formatClient, formatDuration, formatNumber } from "./format.js";

/** @import { Query } from "./api.js" */
/** @import { Client, Content, Holder, Lock, PastGrant } from "./types.js" */
/** @typedef {"plain" | "good" | "warning" | "bad"} Tone */
/** @template Row @typedef {[title: string, cell: (row: Row) => Content, style?: "number" | "narrow" | "date" | "wide" | "value" | "actions"]} Column */

/** Rows on one page of a list. */
export const ROWS_MAX = 50;

/** @type {Record<string, Tone>} */
const EVENT_TONES = {
  granted: "good",
  queued: "warning",
  recalled: "warning",
  session_ended: "warning",
  expired: "bad",
  broken: "bad",
  ERROR: "bad",
};

/**
 * The first column names the row. The roles are explicit, because some browsers drop them in the layout for phones.
 * @template Row
 * @param {string} label
 * @param {Row[]} rows
 * @param {(row: Row) => unknown} keyOf
 * @param {(Column<Row> | false)[]} optionalColumns
 */
export function table(label, rows, keyOf, optionalColumns) {
  const columns = optionalColumns.filter((column) => column !== false);
  const titles = columns.map(([title, , style]) =>
    element("th", { role: "columnheader", scope: "col", class: style }, title),
  );
  const cells = (/** @type {Row} */ row) =>
    columns.map(([title, cell, style], index) =>
      index === 0
        ? element("th", { role: "rowheader", scope: "row", class: style }, cell(row))
        : element("td", { role: "cell", class: style, "data-title": title }, cell(row)),
    );
  return element(
    "table",
    { role: "table", "aria-label": label },
    element("thead", {}, element("tr", { role: "row" }, titles)),
    element(
      "tbody",
      {},
      rows.map((row) => element("tr", { role: "row", "data-key": String(keyOf(row)) }, cells(row))),
    ),
  );
}

/** @param {string} title @param {Content[]} content */
export function section(title, ...content) {
  return element("section", { "data-key": title }, element("h2", {}, title), content);
}

/** @param {"figures" | "properties"} style @param {([label: string, value: Content, tone?: Tone] | false)[]} entries */
export function definitions(style, entries) {
  const items = entries
    .filter((entry) => entry !== false)
    .map(([label, value, tone]) => element("div", {}, element("dt", {}, label), element("dd", { class: tone }, value)));
  return element("dl", { class: style }, items);
}

/** @param {Tone} tone @param {string} text */
export function badge(tone, text) {
  return element("span", { class: `badge ${tone}` }, text);
}

/** @param {string} name an action of a change, or the end of a grant */
export function eventBadge(name) {
  return badge(EVENT_TONES[name] ?? "plain", name.replaceAll("_", " "));
}

/** @param {Tone} tone @param {Content[]} content */
export function notice(tone, ...content) {
  return element("p", { class: `notice ${tone}` }, content);
}

/** Stands for a list without entries. @param {Content[]} content */
export function emptyState(...content) {
  return element("p", { class: "empty" }, content);
}

/**
 * Stands for an empty page of a list, unless the whole list is empty.
 * @param {URLSearchParams} query
 * @param {string | null} next
 * @param {string} noun
 */
export function noMatch(query, next, noun) {
  if (next) return emptyState(`No ${noun} was found on this page. The next one can have some.`);
  if (query.has("after")) return emptyState(`There is no further ${noun}.`);
  const isFiltered = ["prefix", "search", "show"].some((name) => query.has(name));
  return isFiltered ? emptyState(`No ${noun} matches the filter.`) : undefined;
}

/** A line of secondary facts. @param {Content[]} facts */
export function details(...facts) {
  const present = facts.filter(Boolean);
  return (
    present.length > 0 &&
    element(
      "small",
      {},
      present.map((fact, index) => [index > 0 && " · ", fact]),
    )
  );
}

/** @param {number} total @param {number} shown */
export function remainder(total, shown) {
  return total > shown && details(`and ${formatNumber(total - shown)} more`);
}

/** Isolated, so that right-to-left text of a client does not reorder the words around it. @param {Partial<Client>} client */
export function clientName(client) {
  return element("bdi", {}, formatClient(client));
}

/** @param {string | null | undefined} key @param {string | undefined} reason */
export function attribution(key, reason) {
  return key && [`by ${key}`, reason && [": ", element("bdi", {}, reason)]];
}

/** @param {Holder} holder */
export function recallBadge({ recall }) {
  if (!recall) return undefined;
  return recall.within > 0
    ? badge("warning", `recalled, ${formatDuration(recall.within)} left`)
    : badge("bad", "recalled, overdue");
}

/** @param {PastGrant} past */
export function timeAgo({ at, ended_ago }) {
  return element("time", { datetime: at, title: at }, `${formatDuration(ended_ago)} ago`);
}

/** Standbys of an election are not counted: they wait by design. @param {Lock} lock */
export function waiterCount({ queue_length, standby = 0 }) {
  return queue_length - standby;
}

/** @param {Lock} lock */
export function electionBadge({ holders, standby = 0 }) {
  const candidates = standby > 0 ? `${formatNumber(standby)} on standby` : "no standby";
  return holders.length > 0 ? badge("good", `Leader, ${candidates}`) : badge("warning", `No leader, ${candidates}`);
}

/** Nothing for an exclusive lock. @param {Lock} lock */
export function kindBadge(lock) {
  if (lock.purpose) return badge("plain", lock.purpose);
  if (lock.kind === "plain") return lock.holders[0]?.mode === "shared" && badge("plain", "shared");
  const taken = lock.holders.reduce((sum, holder) => sum + (holder.weight ?? 1), 0);
  const bound = lock.holders.length >= PAGE_MAX ? "at least " : "";
  return badge("plain", `${bound}${formatNumber(taken)} of ${formatNumber(lock.permits)} permits`);
}

/** @param {string} view @param {Query} query @param {string} text */
export function link(view, query, text) {
  return element("a", { href: withQuery(view, query), dir: "auto" }, text);
}

/** @param {string} name */
export function lockLink(name) {
  return link("#lock", { name }, name);
}

/** @param {string} id */
export function sessionLink(id) {
  return link("#session", { id }, id);
}

/** @param {string} view @param {URLSearchParams} query @param {string | null} next */
export function pageLinks(view, query, next) {
  const pageLink = (/** @type {string} */ text, /** @type {string | null} */ after) =>
    element("a", { href: withQuery(view, { ...Object.fromEntries(query), after }), "data-key": text }, text);
  return element(
    "p",
    { class: "pages" },
    query.has("after") && pageLink("First page", null),
    next && pageLink("Next page", next),
  );
}

/** @param {string} label @param {{ text: string, href: string, isCurrent: boolean }[]} links */
export function tabs(label, links) {
  const items = links.map(({ text, href, isCurrent }) =>
    element("a", { href, "aria-current": String(isCurrent) }, text),
  );
  return element("nav", { class: "tabs", "aria-label": label, "data-key": label }, items);
}

/** @param {URLSearchParams} query */
export function prefixFilter(query, label = "Name begins with") {
  return textFilter(query, "prefix", label, undefined);
}

/** @param {URLSearchParams} query */
export function searchFilter(query, hint = "name, holder, host or key") {
  return textFilter(query, "search", "Search", hint);
}

/** @param {URLSearchParams} query @param {string} name @param {string} label @param {string | undefined} placeholder */
function textFilter(query, name, label, placeholder) {
  const input = element("input", {
    type: "search",
    name,
    value: query.get(name) ?? "",
    placeholder,
    autocomplete: "off",
    autocapitalize: "none",
    spellcheck: "false",
    "aria-keyshortcuts": "/",
  });
  return element("label", {}, label, input);
}

/** @param {URLSearchParams} query @param {Record<string, string>} options texts by value */
export function showFilter(query, options) {
  const items = Object.entries(options).map(
    ([value, text]) => new Option(text, value, false, value === query.get("show")),
  );
  return element("label", {}, "Show", element("select", { name: "show" }, items));
}
