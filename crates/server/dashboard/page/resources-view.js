// The kinds of resources, the resources of one kind, and one resource.

import { PAGE_MAX, pathSegment } from "./api.js";
import {
  badge,
  clientName,
  definitions,
  details,
  emptyState,
  link,
  noMatch,
  pageLinks,
  prefixFilter,
  ROWS_MAX,
  section,
  sessionLink,
  showFilter,
  table,
} from "./components.js";
import { dataTabs, valueBlock, valuePreview } from "./data-components.js";
import { element } from "./dom.js";
import { formatDuration, formatNumber } from "./format.js";
import { readPage, readPages } from "./lists.js";

/** @import { Content, Resource, View } from "./types.js" */

const IN_PROGRESS = ["BUILD", "UPDATING", "DELETING"];
const STATUSES = Object.fromEntries([...IN_PROGRESS, "ERROR", "ACTIVE"].map((status) => [status, status]));
const IN_PROGRESS_ROWS_MAX = 20;

/** @type {View} */
export const resourcesView = {
  section: "tables",
  title: () => "Resources",
  async load({ query }) {
    const { items, next } = await readPage("v1/resources", "kinds", { after: query.get("after"), limit: ROWS_MAX });
    const rows = table("Kinds", items, (item) => item.kind, [
      ["Kind", ({ kind }) => link("#kind", { name: kind }, kind)],
      ["Resources", ({ resources }) => (resources === undefined ? "unknown" : formatNumber(resources)), "number"],
    ]);
    const none = noMatch(query, next, "kind") ?? emptyState("There is no resource.");
    return [dataTabs("Resources"), items.length > 0 ? rows : none, pageLinks("#resources", query, next)];
  },
};

/** @type {View} */
export const kindView = {
  section: "tables",
  title: (query) => `Resources of kind ${query.get("name") ?? ""}`,
  filters: (query) => [prefixFilter(query, "ID begins with"), showFilter(query, { "": "Any status", ...STATUSES })],
  async load({ query }) {
    const path = kindPath(query.get("name"));
    const [prefix, status, after] = ["prefix", "show", "after"].map((name) => query.get(name));
    const [inProgress, { items, next }] = await Promise.all([
      !status && !after && loadInProgress(path, prefix),
      readPage(path, "resources", { prefix, status, after, limit: ROWS_MAX }),
    ]);
    const none = noMatch(query, next, "resource") ?? emptyState("There is no resource of this kind.");
    return [
      dataTabs("Resources"),
      inProgress,
      section("By ID", items.length > 0 ? resourceTable("Resources", items) : none, pageLinks("#kind", query, next)),
    ];
  },
};

/** @type {View} */
export const resourceView = {
  section: "tables",
  title: (query) => `Resource ${query.get("id") ?? ""}`,
  async load({ query }) {
    const { items } = await readPage(kindPath(query.get("kind")), "resources", { prefix: query.get("id"), limit: 1 });
    const resource = items.find(({ id }) => id === query.get("id"));
    if (!resource) return emptyState("This resource does not exist.");
    const { kind, revision, held_for, value, previous } = resource;
    return [
      definitions("properties", [
        ["Kind", link("#kind", { name: kind }, kind)],
        ["Status", statusBadges(resource)],
        ["Revision", String(revision)],
        held_for !== undefined && ["Owner", owner(resource)],
        held_for !== undefined && ["In progress for", formatDuration(held_for)],
      ]),
      section("Value", valueBlock(value)),
      previous !== null && section("Previous value", valueBlock(previous)),
    ];
  },
};

/** @param {string | null} kind */
function kindPath(kind) {
  return `v1/resources/${pathSegment(kind ?? "")}`;
}

/** @param {string} path @param {string | null} prefix */
async function loadInProgress(path, prefix) {
  const lists = await Promise.all(
    IN_PROGRESS.map((status) => readPages(path, "resources", { prefix, status, limit: PAGE_MAX })),
  );
  const resources = lists.flatMap((list) => list.items).sort((a, b) => (b.held_for ?? 0) - (a.held_for ?? 0));
  const rest = resources.length - IN_PROGRESS_ROWS_MAX;
  const isCutOff = lists.some((list) => list.next);
  return section(
    "In progress, longest first",
    resources.length > 0
      ? resourceTable("In progress", resources.slice(0, IN_PROGRESS_ROWS_MAX))
      : emptyState(isCutOff ? "None was found." : "No operation is in progress."),
    details(
      rest > 0 && `and ${formatNumber(rest)} more`,
      isCutOff && "Not all resources of this kind were read: choose a status or the start of an ID",
    ),
  );
}

/** @param {string} label @param {Resource[]} resources */
function resourceTable(label, resources) {
  return table(label, resources, (resource) => resource.id, [
    ["ID", ({ kind, id }) => link("#resource", { kind, id }, id)],
    ["Status", statusBadges],
    ["Owner", owner],
    ["Value", (resource) => valuePreview(resource.value), "wide"],
    ["In progress", ({ held_for }) => held_for !== undefined && formatDuration(held_for), "number"],
  ]);
}

/** @param {Resource} resource @returns {Content} */
function statusBadges({ status, orphaned, reason }) {
  const settled = status === "ERROR" ? "bad" : "good";
  return [
    [badge(IN_PROGRESS.includes(status) ? "warning" : settled, status), " ", orphaned && badge("bad", "orphaned")],
    details(reason && element("bdi", {}, reason)),
  ];
}

/** @param {Resource} resource @returns {Content} */
function owner({ owner, note, orphaned }) {
  if (!owner) return undefined;
  return [orphaned ? `session ${owner} has ended` : sessionLink(owner), details(note && clientName({ note }))];
}
