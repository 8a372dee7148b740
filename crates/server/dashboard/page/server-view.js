// The server, its cluster, and the key in use.

import { coversAllNames, ignore, readStats } from "./api.js";
import { badge, definitions, details, notice, section, table } from "./components.js";
import { formatDuration, formatNumber } from "./format.js";
import { isTooOld, isUp, versionOf } from "./server-status.js";

/** @import { Cluster, Info, Member, Stats, View } from "./types.js" */

/** @type {View} */
export const serverView = {
  section: "server",
  title: () => "Server",
  async load({ info, cluster, unready }) {
    // Without a majority there are no counts, but the list of nodes is needed most then.
    const stats = unready ? undefined : await readStats(info).catch(ignore(503));
    const server = definitions("properties", [
      ["Name", info.name],
      ["Version", info.version],
      ["Storage", storage(info)],
    ]);
    const key = definitions("properties", [
      ["Name", info.key.name],
      ["Roles", info.key.roles.join(", ")],
      ["Prefixes", coversAllNames(info) ? "all names" : info.key.prefixes.join(", ")],
    ]);
    return [
      info.capabilities.efficiency_only &&
        notice("warning", "Efficiency only: after a failure of the storage, two clients can hold one lock."),
      info.warnings?.map((warning) => notice("warning", warning)),
      stats && activity(stats),
      cluster && section("Cluster", nodeTable(cluster, info)),
      section("This server", server),
      section("Your key", key),
    ];
  },
};

/** @param {Info} info */
function storage({ store, durability }) {
  if (store) return `database (${store})`;
  return durability === "memory" ? "memory: locks are lost when the server stops" : "built-in, on disk";
}

/** @param {Stats} stats */
function activity({ rates, sessions, rows }) {
  return definitions("figures", [
    ["Grants/s", formatNumber(rates.grants)],
    ["Expiries/s", formatNumber(rates.expiries), rates.expiries > 0 ? "warning" : "plain"],
    ["Sessions", formatNumber(sessions)],
    ["Rows", formatNumber(rows)],
  ]);
}

/** @param {Cluster} cluster @param {Info} info */
function nodeTable(cluster, info) {
  const rows = table("Nodes", cluster.members, (member) => member.id, [
    ["Node", ({ id }) => [`Node ${id} `, id === info.node && badge("plain", "this server")]],
    ["Address", (member) => member.peer],
    ["State", (member) => stateBadge(cluster, member), "narrow"],
    ["Role", (member) => member.role, "narrow"],
    ["Version", (member) => version(cluster, member)],
    ["Lag (entries)", ({ lag }) => (lag === null ? "unknown" : formatNumber(lag)), "number"],
    ["Last seen", ({ last_seen }) => (last_seen === null ? "unknown" : `${formatDuration(last_seen)} ago`), "number"],
  ]);
  return [
    rows,
    details(
      cluster.cluster && `ID ${cluster.cluster}`,
      `term ${cluster.term}`,
      `format version ${cluster.format_version}`,
      cluster.changing && "the members are changing",
    ),
  ];
}

/** @param {Cluster} cluster @param {Member} member */
function version(cluster, member) {
  const node = versionOf(cluster, member);
  if (!node) return "unknown";
  const { format_version_max: known, format_version_allowed: allowed } = node;
  const isHeld = allowed < known && allowed >= cluster.format_version;
  return [node.version, isHeld && [" ", badge("plain", `held at format ${allowed}`)]];
}

/** @param {Cluster} cluster @param {Member} member */
function stateBadge(cluster, member) {
  if (isTooOld(cluster, member)) return badge("bad", "too old");
  if (member.last_seen === null) return badge("plain", "unknown");
  return isUp(member) ? badge("good", "up") : badge("bad", "down");
}
