// The list of scheduled jobs.

import { emptyState, noMatch, pageLinks, prefixFilter, ROWS_MAX, showFilter } from "./components.js";
import { element } from "./dom.js";
import { readJobs, recordTable } from "./job-records.js";

/** @import { View } from "./types.js" */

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
    const { items, next } = await readJobs({ ...page, state: query.get("show") });
    const example = element("code", {}, "tenure schedule backup '15 2 * * *' -- ./backup.sh");
    const none = noMatch(query, next, "job") ?? emptyState("There is no job. Start one: ", example);
    return [items.length > 0 ? recordTable("Jobs", items, info) : none, pageLinks("#jobs", query, next)];
  },
};
