// Changes as they happen.

import { ChangeFeed, ENTRIES_MAX } from "./change-feed.js";
import {
  attribution,
  badge,
  clientName,
  details,
  emptyState,
  eventBadge,
  lockLink,
  prefixFilter,
  showFilter,
  table,
} from "./components.js";
import { formatDuration, formatTime } from "./format.js";

/** @import { Change, View } from "./types.js" */

/** Kept while another view is open. @type {ChangeFeed | undefined} */
let feed;

/** @type {View} */
export const changesView = {
  section: "changes",
  title: () => "Changes",
  filters: (query) => [prefixFilter(query), showFilter(query, { "": "Locks", row: "Rows", resource: "Resources" })],
  async load({ query, signal }) {
    const kind = query.get("show") || "lock";
    const prefix = query.get("prefix");
    if (feed?.kind !== kind || feed.prefix !== prefix) feed = new ChangeFeed(kind, prefix);
    const { entries } = feed;
    await feed.connect(signal);
    if (entries.length === 0) return emptyState("Waiting for changes. They appear here from now on, newest first.");
    const rows = table("Changes", entries, (entry) => entry.number, [
      ["Name", ({ change }) => (change ? subject(change) : "Changes can be missing here")],
      ["Change", ({ change }) => (change ? eventBadge(change.action) : badge("warning", "gap")), "narrow"],
      ["Details", ({ change }) => (change ? describe(change) : "There were too many, or they are no longer stored.")],
      ["Received", (entry) => formatTime(entry.received), "number"],
    ]);
    return [rows, details(entries.length === ENTRIES_MAX && `These are the last ${ENTRIES_MAX}.`)];
  },
};

/** Deletes the received changes, which the next key may not be allowed to see. */
export function clearChanges() {
  feed = undefined;
}

/** @param {Change} change */
function subject(change) {
  if (change.kind === "lock") return lockLink(change.name);
  return change.kind === "row"
    ? [change.key, " ", details(`table ${change.table}`)]
    : `${change.resource}/${change.id}`;
}

/** @param {Change} change */
function describe(change) {
  if (change.kind !== "lock") return `revision ${change.revision}`;
  const { token, waited, held, by, reason } = change;
  return [
    clientName(change),
    " ",
    details(
      token ? `token ${token}` : null,
      waited ? `waited ${formatDuration(waited)}` : null,
      held ? `held ${formatDuration(held)}` : null,
      attribution(by, reason),
    ),
  ];
}
