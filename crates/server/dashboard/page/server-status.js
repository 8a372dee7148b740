// The key and the health of the server, which are read before each view.

import { get, hasStatus, open } from "./api.js";
import { badge } from "./components.js";
import { formatError } from "./format.js";

/** @import { Cluster, Info, Member, ServerStatus } from "./types.js" */

/** As in `/readyz`: a node is down after this time without a message. */
const SILENCE_SECONDS_MAX = 3;

/** @returns {Promise<ServerStatus>} */
export async function readServerStatus() {
  /** @type {Info} */
  const info = await get("v1");
  const [cluster, unready] = await Promise.all([readCluster(info), readUnready()]);
  return { info, cluster, unready };
}

/** @param {Member} member */
export function isUp({ last_seen }) {
  return last_seen !== null && last_seen < SILENCE_SECONDS_MAX;
}

/** @param {Cluster} cluster @param {Member} member */
export function versionOf({ versions }, { id }) {
  return versions.find((version) => version.id === id);
}

/** @param {Cluster} cluster @param {Member} member */
export function isTooOld(cluster, member) {
  const version = versionOf(cluster, member);
  return version !== undefined && version.format_version_max < cluster.format_version;
}

/** @param {ServerStatus} status */
export function healthBadge({ info, cluster, unready }) {
  if (unready) return badge("bad", "Not ready");
  if (info.capabilities.efficiency_only) return badge("warning", "Efficiency only");
  if (!cluster) return badge("good", "Ready");
  const { members } = cluster;
  // Only the leader knows when it last heard from each node.
  if (cluster.leader === null || members.every((member) => member.last_seen === null)) return badge("bad", "No leader");
  const up = members.filter((member) => isUp(member) && !isTooOld(cluster, member)).length;
  return badge(up === members.length ? "good" : "warning", `${up} of ${members.length} nodes`);
}

/** @param {Info} info */
async function readCluster(info) {
  if (info.store || info.key.prefixes.length > 0) return undefined;
  /** @type {Cluster} */
  const cluster = await get("v1/cluster");
  return cluster.members.some((member) => member.peer) ? cluster : undefined;
}

async function readUnready() {
  try {
    await (await open("readyz", "application/json")).text();
    return undefined;
  } catch (error) {
    if (!hasStatus(error, 503)) throw error;
    return formatError(error);
  }
}
