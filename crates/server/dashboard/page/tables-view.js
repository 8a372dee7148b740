// The list of tables, the rows of one, and one row.

import { ignore, pathSegment } from "./api.js";
import {
  badge,
  definitions,
  emptyState,
  link,
  noMatch,
  pageLinks,
  prefixFilter,
  ROWS_MAX,
  section,
  sessionLink,
  table,
} from "./components.js";
import { dataTabs, valueBlock, valuePreview } from "./data-components.js";
import { formatNumber } from "./format.js";
import { readPage } from "./lists.js";

/** @import { Query } from "./api.js" */
/** @import { View } from "./types.js" */

/** @type {View} */
export const tablesView = {
  section: "tables",
  title: () => "Tables",
  async load({ query }) {
    const { items, next } = await readPage("v1/tables", "tables", { after: query.get("after"), limit: ROWS_MAX });
    const rows = table("Tables", items, (item) => item.table, [
      ["Table", (item) => link("#table", { name: item.table }, item.table)],
      ["Rows", ({ rows }) => (typeof rows === "number" ? formatNumber(rows) : "unknown"), "number"],
    ]);
    const none = noMatch(query, next, "table") ?? emptyState("There is no table.");
    return [dataTabs("Tables"), items.length > 0 ? rows : none, pageLinks("#tables", query, next)];
  },
};

/** @type {View} */
export const tableView = {
  section: "tables",
  title: (query) => `Table ${query.get("name") ?? ""}`,
  filters: (query) => prefixFilter(query, "Key begins with"),
  async load({ query }) {
    const name = query.get("name") ?? "";
    const { items, next } = await readRows(name, { prefix: query.get("prefix"), after: query.get("after") }, ROWS_MAX);
    const rows = table("Rows", items, (row) => row.key, [
      ["Key", ({ key, bound }) => [link("#row", { table: name, key }, key), " ", bound && badge("plain", "ephemeral")]],
      ["Value", (row) => valuePreview(row.value), "value"],
      ["Topic", (row) => row.topic, "narrow"],
      ["Revision", (row) => String(row.revision), "number"],
    ]);
    const none = noMatch(query, next, "row") ?? emptyState("This table has no row, or does not exist.");
    return [dataTabs("Tables"), items.length > 0 ? rows : none, pageLinks("#table", query, next)];
  },
};

/** @type {View} */
export const rowView = {
  section: "tables",
  title: (query) => `Row ${query.get("key") ?? ""}`,
  async load({ query }) {
    const name = query.get("table") ?? "";
    const key = query.get("key");
    // In a list, unlike in a path, a key can also be `..`.
    const row = (await readRows(name, { prefix: key }, 1)).items.find((row) => row.key === key);
    if (!row) return emptyState("This row does not exist.");
    return [
      definitions("properties", [
        ["Table", link("#table", { name }, name)],
        ["Revision", String(row.revision)],
        ["Topic", row.topic ?? "–"],
        typeof row.bound === "string" && ["Ends with session", sessionLink(row.bound)],
      ]),
      section("Value", valueBlock(row.value)),
    ];
  },
};

/** @param {string} name @param {Query} query @param {number} limit */
async function readRows(name, query, limit) {
  const page = await readPage(`v1/tables/${pathSegment(name)}/rows`, "rows", { ...query, limit }).catch(ignore(404));
  return page ?? { items: [], next: null };
}
