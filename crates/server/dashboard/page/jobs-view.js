// The list of scheduled jobs.

import { emptyState, noMatch, pageLinks, prefixFilter, ROWS_MAX } from "./components.js";
import { element } from "./dom.js";
import { readPage } from "./lists.js";
import { jobTable } from "./runs.js";

/** @import { View } from "./types.js" */

/** @type {View} */
export const jobsView = {
  section: "jobs",
  title: () => "Scheduled jobs",
  filters: (query) => prefixFilter(query),
  async load({ info, query }) {
    const page = { state: "job", prefix: query.get("prefix"), after: query.get("after"), limit: ROWS_MAX };
    const { items, next } = await readPage("v1/locks", "locks", page);
    const example = element("code", {}, "tenure once backup --every 1d -- ./backup.sh");
    const none = noMatch(query, next, "job") ?? emptyState("No job has run. Start one: ", example);
    return [items.length > 0 ? jobTable("Jobs", items, info) : none, pageLinks("#jobs", query, next)];
  },
};
