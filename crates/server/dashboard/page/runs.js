// The runs of jobs that are only a lock with a delay, and have no record.

import { attribution, badge, clientName, details, timeAgo } from "./components.js";
import { element } from "./dom.js";
import { formatDuration, formatMoment } from "./format.js";
import { RUN_MARK } from "./timeline-spans.js";

/** @import { Client, Content, Lock, PastGrant } from "./types.js" */

/** @type {Record<string, string>} */
const STOP_CAUSES = { expired: "its lock expired", session_ended: "its session ended", broken: "its lock was broken" };

/** @param {Lock} job @returns {Content} */
export function lastRun({ last_run }) {
  if (!last_run) return "none has ended";
  return [runOutcome(last_run), details([timeAgo(last_run), `, after ${formatDuration(last_run.held)}`])];
}

/** The server starts no job: it only allows a run. @param {Lock} job @returns {Content} */
export function nextRun({ holders, opens_in }) {
  const [run] = holders;
  if (run) return [badge("plain", "running"), details([clientName(run), ` for ${formatDuration(run.held_for)}`])];
  if (opens_in === 0) return "allowed now";
  // Rounded up to a minute, because the sum differs a little with each update.
  const time = new Date(Math.ceil((Date.now() + opens_in * 1000) / 60_000) * 60_000);
  return [`allowed in ${formatDuration(opens_in)}`, details(opens_in > 60 && formatMoment(time).slice(0, -3))];
}

/** @param {PastGrant} past */
export function runBadge({ run, ended }) {
  if (!run) return badge("plain", ended.replaceAll("_", " "));
  const status = run.exit_status === undefined ? "" : `, exit status ${run.exit_status}`;
  return badge(run.outcome === "finished" ? "good" : "bad", run.outcome + status);
}

/** @param {PastGrant} past */
export function runOutcome(past) {
  const cause = RUN_MARK.exec(past.note ?? "")?.groups?.cause;
  const causeText = cause ? element("bdi", {}, cause) : STOP_CAUSES[past.ended];
  return [runBadge(past), details(causeText, attribution(past.by, past.why))];
}

/** @param {Client} client */
export function runClient({ owner, note }) {
  return clientName({ owner, note: note?.replace(RUN_MARK, "") });
}
