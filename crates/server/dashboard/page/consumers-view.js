// The list of consumers, those that lag most first.

import { PAGE_MAX } from "./api.js";
import { badge, details, emptyState, pageLinks, ROWS_MAX, table } from "./components.js";
import { dataTabs } from "./data-components.js";
import { formatDuration, formatNumber } from "./format.js";
import { readPages } from "./lists.js";

/** @import { Consumer, View } from "./types.js" */

/** On a busy server each consumer is a little behind. */
const USUAL_LAG_SECONDS_MAX = 60;

/** @type {View} */
export const consumersView = {
  section: "tables",
  title: () => "Consumers",
  async load({ query }) {
    const { items, next } = await readPages("v1/consumers", "consumers", { limit: PAGE_MAX });
    // The order is not the server's, so `after` counts rows.
    const start = Number(query.get("after")) || 0;
    const shown = [...items].sort((a, b) => urgency(b) - urgency(a)).slice(start, start + ROWS_MAX);
    const rows = table("Consumers", shown, (item) => item.consumer, [
      ["Consumer", (item) => item.consumer],
      ["State", state],
      ["Behind by", ({ behind }) => behind !== undefined && formatDuration(behind), "number"],
      ["Cursor", (item) => item.cursor],
    ]);
    return [
      dataTabs("Consumers"),
      shown.length > 0 ? rows : emptyState(start > 0 ? "There is no further consumer." : "There is no consumer."),
      details(next && `Only the first ${formatNumber(items.length)} consumers were read`),
      pageLinks("#consumers", query, start + ROWS_MAX < items.length ? String(start + ROWS_MAX) : null),
    ];
  },
};

/** @param {Consumer} consumer */
function urgency({ state, behind }) {
  return state === "expired" ? Number.MAX_VALUE : (behind ?? (state === "current" ? -1 : 0));
}

/** @param {Consumer} consumer */
function state({ state, behind = 0 }) {
  if (state === "expired") return [badge("bad", state), details("Changes after its cursor are no longer stored")];
  if (state === "current") return badge("good", state);
  return badge(behind > USUAL_LAG_SECONDS_MAX ? "warning" : "plain", state);
}
