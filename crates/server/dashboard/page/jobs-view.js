// The list of scheduled jobs.

import { details, emptyState, noMatch, pageLinks, prefixFilter, ROWS_MAX, showFilter } from "./components.js";
import { element } from "./dom.js";
import { readJobs, recordTable } from "./job-records.js";
import { readPage } from "./lists.js";
import { hasUnfinishedRun, jobTable } from "./runs.js";

/** @import { Lock, View } from "./types.js" */

const STATES = {
  "": "All",
  "failed,overdue,hung": "Need attention",
  failed: "Failed",
  overdue: "Overdue",
  hung: "Hung",
  running: "Running",
};

/** @type {View} */
export const jobsView = {
  section: "jobs",
  title: () => "Scheduled jobs",
  filters: (query) => [prefixFilter(query), showFilter(query, STATES)],
  async load({ info, query }) {
    const page = { prefix: query.get("prefix"), after: query.get("after"), limit: ROWS_MAX };
    const state = query.get("show");
    const records = await readJobs({ ...page, state });
    const locks = records ? undefined : await readPage("v1/locks", "locks", { ...page, state: "job" });
    const delays = locks?.items.filter((lock) => !state || state.includes(stateOf(lock))) ?? [];
    const next = (records ?? locks)?.next ?? null;
    const example = element("code", {}, "tenure schedule backup '15 2 * * *' -- ./backup.sh");
    const none = noMatch(query, next, "job") ?? emptyState("There is no job. Start one: ", example);
    const list = records?.items.length
      ? recordTable("Jobs", records.items, info)
      : delays.length > 0 && jobTable("Jobs", delays, info);
    const limit = locks && "Below format version 6, the server cannot tell whether a job is overdue or hung.";
    return [list || none, details(limit), pageLinks("#jobs", query, next)];
  },
};

/** @param {Lock} job */
function stateOf(job) {
  if (job.holders.length > 0) return "running";
  return hasUnfinishedRun(job) ? "failed" : "ok";
}
