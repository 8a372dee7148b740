// The last changes, and new ones as they happen.

import { ChangeFeed, ENTRIES_MAX } from "./change-feed.js";
import {
  attribution,
  badge,
  clientName,
  details,
  emptyState,
  eventBadge,
  link,
  lockLink,
  prefixFilter,
  showFilter,
  table,
} from "./components.js";
import { element } from "./dom.js";
import { formatDuration, formatMoment } from "./format.js";

/** @import { Change, View } from "./types.js" */

/** @type {ChangeFeed | undefined} */
let feed;

/** @type {View} */
export const changesView = {
  section: "changes",
  title: () => "Changes",
  filters: (query) => [prefixFilter(query), showFilter(query, { "": "Locks", row: "Rows", resource: "Resources" })],
  async load({ info, query, signal }) {
    const current = feedFor(query.get("show") || "lock", query.get("prefix"));
    await current.fill(info.changes_since, signal);
    await current.connect(signal);
    const { entries, hasEarlier } = current;
    const isCutOff = hasEarlier || entries.length === ENTRIES_MAX;
    const since = `The server has all changes since ${formatMoment(new Date(info.changes_since))}`;
    const extent = isCutOff ? `Earlier changes are not shown. ${since}` : since;
    if (entries.length === 0) return emptyState(`Waiting for changes. ${extent}.`);
    const rows = table("Changes", entries, (entry) => entry.number, [
      ["Name", ({ change }) => (change ? subject(change) : "Changes can be missing here")],
      ["Change", ({ change }) => (change ? eventBadge(change.action) : badge("warning", "gap")), "narrow"],
      ["Details", ({ change }) => (change ? describe(change) : "There were too many, or they are no longer stored.")],
      ["Time", ({ change }) => change && time(change), "number"],
    ]);
    return [rows, details(extent)];
  },
};

/** The view then opens with the last changes again, and the next key sees none of this one. */
export function clearChanges() {
  feed = undefined;
}

/** @param {string} kind @param {string | null} prefix */
function feedFor(kind, prefix) {
  if (feed?.kind !== kind || feed.prefix !== prefix) feed = new ChangeFeed(kind, prefix);
  return feed;
}

/** @param {Change} change */
function subject(change) {
  if (change.kind === "lock") return lockLink(change.name);
  return change.kind === "row"
    ? [link("#row", { table: change.table, key: change.key }, change.key), " ", details(`table ${change.table}`)]
    : link("#resource", { kind: change.resource, id: change.id }, `${change.resource}/${change.id}`);
}

/** @param {Change} change */
function time({ at }) {
  return at ? element("time", { datetime: at, title: at }, formatMoment(new Date(at))) : "unknown";
}

/** @param {Change} change */
function describe(change) {
  if (change.kind !== "lock") return `revision ${change.revision}`;
  const { token, waited, held, by, reason, under } = change;
  return [
    clientName(change),
    " ",
    details(
      token ? `token ${token}` : null,
      waited ? `waited ${formatDuration(waited)}` : null,
      held ? `held ${formatDuration(held)}` : null,
      under && ["under ", lockLink(under)],
      attribution(by, reason),
    ),
  ];
}
