// The stored incidents: their own view, and a section for other views.

import {
  attribution,
  badge,
  clientName,
  details,
  emptyState,
  link,
  lockLink,
  noMatch,
  pageLinks,
  prefixFilter,
  ROWS_MAX,
  section,
  showFilter,
  table,
} from "./components.js";
import { element } from "./dom.js";
import { formatCount, formatDuration, formatMoment } from "./format.js";
import { describeOutcome } from "./job-records.js";
import { readPage } from "./lists.js";
import { runClient } from "./runs.js";
import { rangeOf, rangeToQuery, withMargin } from "./timeline-range.js";
import { formatZone } from "./timeline-time.js";

/** @import { Query } from "./api.js" */
/** @import { Content, Incident, View } from "./types.js" */

const SECTION_ROWS_MAX = 5;
/** So that a job that keeps failing does not fill the list. */
const RUNS_PER_JOB_MAX = 3;
const KINDS = {
  "": "All",
  broken: "Breaks",
  lost: "Losses",
  job_failed: "Failed runs",
  job_missed: "Missed runs",
  gave_up: "Requests that gave up",
  long_wait: "Long waits",
};

/** @type {View} */
export const incidentsView = {
  section: "incidents",
  title: (query) => (query.get("name") ? `Incidents of ${query.get("name")}` : "Incidents"),
  filters: (query) => [!query.get("name") && prefixFilter(query), showFilter(query, KINDS)],
  async load({ query }) {
    const [name, prefix, kind, after] = ["name", "prefix", "show", "after"].map((field) => query.get(field));
    const page = { name, prefix, kind, after, limit: ROWS_MAX };
    const { items, next, incomplete } = await readIncidents(page, RUNS_PER_JOB_MAX);
    const none =
      noMatch(query, next, "incident") ??
      emptyState("No break, loss, failed or missed run, long wait or request that gave up is stored.");
    return [
      items.length > 0 ? [incidentTable("Incidents", items), details(`Times are in ${formatZone(Date.now())}`)] : none,
      details(incomplete === true && "Some may be missing: there were more than the server stores"),
      pageLinks("#incidents", query, next),
    ];
  },
};

/** The latest incidents; nothing if there is none. @param {string} title @param {Query} filter */
export async function loadIncidents(title, filter) {
  const { items, next } = await readIncidents({ ...filter, limit: SECTION_ROWS_MAX }, 1);
  const more = next && link("#incidents", { name: filter.name, prefix: filter.prefix }, "More incidents");
  return items.length > 0 && section(title, incidentTable(title, items), details(more));
}

/** A single lock shows all its runs. @param {Query & { limit: number }} query @param {number} runs_per_job */
function readIncidents(query, runs_per_job) {
  return readPage("v1/incidents", "incidents", query.name ? query : { ...query, runs_per_job });
}

/** @param {string} label @param {Incident[]} incidents */
function incidentTable(label, incidents) {
  return table(label, incidents, ({ at, name, owner }) => `${at} ${name} ${owner}`, [
    ["Time", timelineLink, "date"],
    [
      "Lock",
      (incident) => [lockLink(incident.name), details(incident.run ? runClient(incident) : clientName(incident))],
    ],
    ["Event", describeEvent],
    ["Root", describeRoot],
  ]);
}

/** @param {Incident} incident */
function isWait({ kind }) {
  return kind === "gave_up" || kind === "long_wait";
}

/** @param {Incident} incident */
function timelineLink(incident) {
  const { at, duration, token, owner, name } = incident;
  const to = Date.parse(at);
  const range = rangeOf(withMargin({ from: to - duration * 1000, to }), Number.POSITIVE_INFINITY);
  const selected = `${isWait(incident) ? "wait" : "grant"}.${token ?? `${to}.${owner}`}.${name}`;
  return link("#timeline", { ...rangeToQuery(range), selected }, formatMoment(new Date(to)));
}

/** @param {Incident} incident @returns {Content} */
function describeEvent(incident) {
  const { kind, ended, duration, by, reason, blocked, count, limit_reached, name, run, missed, more_runs } = incident;
  const length = formatDuration(duration);
  const more = details(
    count > 1 && `${formatCount(count, "time")} in that minute`,
    limit_reached && "More of this kind at about this time are not stored",
    more_runs && link("#incidents", { name }, "Earlier failures"),
  );
  const waiters = blocked !== null && `blocked ${formatCount(blocked, "waiter")}`;
  if (run) {
    return [
      [badge("bad", `run ${describeOutcome(run)}`), " ", attribution(by, reason ?? "")],
      details(!by && run.detail && element("bdi", {}, run.detail)),
      details(run.host && ["on ", element("bdi", {}, run.host)], `after ${length}`, waiters),
      more,
    ];
  }
  if (missed) return [badge("bad", `missed ${formatCount(missed, "run")}`), details(`due for ${length}`), more];
  if (kind === "long_wait") return [badge("warning", `waited ${length}`), more];
  if (kind === "gave_up") return [badge("bad", `gave up after ${length}`), " ", attribution(by, reason ?? ""), more];
  return [
    [
      badge("bad", kind === "job_failed" ? "run failed" : ended.replaceAll("_", " ")),
      " ",
      attribution(by, reason ?? ""),
    ],
    details(`held for ${length}`, waiters),
    more,
  ];
}

/** @param {Incident} incident @returns {Content} */
function describeRoot({ root, run, missed }) {
  if (!root) return !run && !missed && element("span", { class: "muted" }, "root unknown");
  const chain = root.through.map((lock) => [element("bdi", {}, lock), " → "]);
  return [
    !root.certain && "possibly ",
    clientName(root),
    details([chain.length > 0 ? chain : "holder of ", lockLink(root.lock)]),
  ];
}
