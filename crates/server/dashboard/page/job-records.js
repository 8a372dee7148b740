// Jobs that the server stores with their schedule and runs. `runs.js` shows those that are only a lock with a delay.

import { isOperator, rerunAction } from "./actions.js";
import { badge, definitions, details, lockLink, notice, section, table } from "./components.js";
import { element } from "./dom.js";
import { formatCount, formatDuration, formatMoment, formatNumber } from "./format.js";
import { readPage } from "./lists.js";

/** @import { Query } from "./api.js" */
/** @import { Tone } from "./components.js" */
/** @import { Content, Info, Job, JobRun, Schedule } from "./types.js" */
/** @typedef {{ style: string, sign: string, text: string }} Mark */

/** Of states and outcomes; all others are bad. @type {Record<string, Tone>} */
const TONES = { ok: "good", finished: "good", running: "plain" };
/** So that color is not the only difference. @type {Record<string, string>} */
const SIGNS = { finished: "✓", running: "…", hung: "!", lost: "?" };
/** More missed periods in a row are one mark with their number. */
const MISSED_MARKS_MAX = 3;
const LISTED_MARKS_MAX = 10;

/** @param {Query & { limit: number }} query */
export function readJobs(query) {
  return readPage("v1/jobs", "jobs", query);
}

/** @param {string} name */
export async function readJob(name) {
  return (await readJobs({ prefix: name, limit: 1 })).items.find((job) => job.name === name);
}

/** @param {string} label @param {Job[]} jobs @param {Info} info */
export function recordTable(label, jobs, info) {
  return table(label, jobs, (job) => job.name, [
    [
      "Job",
      (job) => [
        lockLink(job.name),
        " ",
        jobBadge(job),
        details(describeSchedule(job), job.conflict && badge("warning", "schedules differ")),
      ],
    ],
    [
      "Runs",
      (job) => [
        strip(marksOf(job).slice(-LISTED_MARKS_MAX)),
        details(job.runs[0] ? describeRun(job.runs[0]) : "no run yet"),
      ],
      "wide",
    ],
    ["Next run", nextRun, "date"],
    isOperator(info) && ["Actions", rerunAction, "actions"],
  ]);
}

/** @param {Job} job */
export function jobBadge({ state, runs }) {
  const isRunningAgain = state === "failed" && runs[0]?.outcome === "running";
  return [badge(TONES[state] ?? "bad", state), isRunningAgain && [" ", badge("plain", "running again")]];
}

/** @param {Job} job @param {Info} info @returns {Content} */
export function jobSections(job, info) {
  const { conflict, last_success, last_skip, runs } = job;
  const action = isOperator(info) && rerunAction(job);
  const warning =
    conflict &&
    notice(
      "warning",
      "Machines disagree: ",
      element("bdi", {}, conflict.host ?? "another one"),
      " sends ",
      describeSchedule(conflict),
      ".",
    );
  const facts = definitions("properties", [
    ["Runs", describeSchedule(job)],
    ["Next run", nextRun(job)],
    ["Last success", last_success ? formatDate(last_success) : runs.length > 0 ? "never" : "no run yet"],
    [
      "Skipped starts",
      [formatNumber(job.skipped), details(last_skip && `last ${describeStart(last_skip.at, last_skip.host)}`)],
    ],
  ]);
  const legend = details(
    "Oldest first",
    "✓ finished",
    "× failed or stopped",
    "? no outcome reported",
    "dashed: missed",
    "round: rerun or retry",
  );
  return [
    section("Schedule", warning, facts, action && element("p", {}, action)),
    runs.length > 0 &&
      section("Last runs", element("div", { class: "past-runs" }, strip(marksOf(job)), legend), runTable(runs)),
  ];
}

/** @param {JobRun[]} runs */
function runTable(runs) {
  return table("Last runs", runs, (run) => run.token, [
    [
      "Started",
      (run) => [
        formatDate(run.started_at),
        details(
          run.kind !== "scheduled" && run.kind,
          run.scheduled_at && `for ${formatDate(run.scheduled_at)}`,
          run.missed_before > 0 && `after ${formatCount(run.missed_before, "missed period")}`,
        ),
      ],
    ],
    [
      "Outcome",
      (run) => [
        badge(TONES[run.outcome] ?? "bad", describeOutcome(run)),
        details(run.detail && element("bdi", {}, run.detail)),
      ],
    ],
    ["Host", (run) => run.host && element("bdi", {}, run.host)],
    ["Duration", (run) => formatDuration(run.duration), "number"],
    ["Token", (run) => String(run.token), "number"],
  ]);
}

/** Oldest first. @param {Job} job @returns {Mark[]} */
function marksOf({ runs, missed, state }) {
  const marks = [...runs].reverse().flatMap((run) => {
    const outcome = run.outcome === "running" && state === "hung" ? state : run.outcome;
    const style = `${TONES[outcome] ?? "bad"} ${run.kind}`;
    return [...missedMarks(run.missed_before), { style, sign: SIGNS[outcome] ?? "×", text: describeRun(run) }];
  });
  return [...marks, ...missedMarks(missed)];
}

/** @param {number} count @returns {Mark[]} */
function missedMarks(count) {
  const style = "warning missed";
  if (count > MISSED_MARKS_MAX)
    return [{ style, sign: formatNumber(count), text: formatCount(count, "missed period") }];
  return Array(count).fill({ style, sign: "–", text: "missed period" });
}

/** @param {Mark[]} marks */
function strip(marks) {
  if (marks.length === 0) return undefined;
  const items = marks.map(({ style, sign, text }) => element("span", { class: style, role: "img", title: text }, sign));
  return element("div", { class: "run-strip", role: "group", "aria-label": "Past runs" }, items);
}

/** The server starts no job: this is when it expects a start. @param {Job} job @returns {Content} */
function nextRun({ due_at, due_in, missed, rerun_allowed }) {
  const due = rerun_allowed ? "rerun allowed" : due_in === 0 && "due";
  return [formatDate(due_at), details(due, missed > 0 && `${formatNumber(missed)} missed`)];
}

/** @param {Schedule} schedule @returns {Content} */
function describeSchedule({ every = 0, schedule, time_zone = "UTC" }) {
  return schedule ? [element("code", {}, schedule), ` ${time_zone}`] : `every ${formatDuration(every)}`;
}

/** @param {JobRun} run */
function describeRun(run) {
  const kind = run.kind === "scheduled" ? "" : `${run.kind} `;
  return `${describeStart(run.started_at, run.host)}: ${kind}${describeOutcome(run)}`;
}

/** The host is isolated, because it can be right-to-left text. @param {string} at @param {string | undefined} host */
function describeStart(at, host) {
  return host ? `${formatDate(at)} on \u2068${host}\u2069` : formatDate(at);
}

/** @param {Pick<JobRun, "outcome" | "exit_status">} run */
export function describeOutcome({ outcome, exit_status }) {
  return exit_status === undefined ? outcome : `${outcome}, exit status ${exit_status}`;
}

/** @param {string} date */
function formatDate(date) {
  return formatMoment(new Date(date));
}
