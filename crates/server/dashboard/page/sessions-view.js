// The list of sessions, and one session.

import { isOperator, sessionActions } from "./actions.js";
import { ignore, PAGE_MAX, readSession } from "./api.js";
import {
  badge,
  clientName,
  definitions,
  details,
  emptyState,
  link,
  lockLink,
  noMatch,
  notice,
  pageLinks,
  ROWS_MAX,
  remainder,
  searchFilter,
  section,
  sessionLink,
  table,
} from "./components.js";
import { element } from "./dom.js";
import { formatDuration, formatNumber } from "./format.js";
import { readPage, readPages } from "./lists.js";
import { throttled } from "./throttle.js";

/** @import { Info, Session, View } from "./types.js" */

const LOCKS_SHOWN_MAX = 3;
/** A client sends a keep-alive every third of the TTL, so after this part of it one is missing. */
const LATE_PART_OF_TTL = 2 / 3;

/** @type {View} */
export const sessionsView = {
  section: "sessions",
  title: () => "Sessions",
  filters: (query) => searchFilter(query, "ID, host, key or lock"),
  async load({ info, query }) {
    if (query.has("search")) return loadMatches(query, info);
    const { items, next } = await readPage("v1/sessions", "sessions", { after: query.get("after"), limit: ROWS_MAX });
    const none = noMatch(query, next, "session") ?? emptyState("No session is open.");
    return [
      items.length > 0 ? sessionTable(items, info) : none,
      pageLinks("#sessions", query, next),
      details(["Holders without a session are only listed under ", link("#locks", {}, "Locks")]),
    ];
  },
};

/** @type {View} */
export const sessionView = {
  section: "sessions",
  title: (query) => `Session ${query.get("id") ?? ""}`,
  async load({ info, query }) {
    const id = query.get("id") ?? "";
    const session = await throttled(id, () => readSession(id)).catch(ignore(403, 404));
    if (!session) return emptyState("This session has ended, or the key cannot see it.");
    const waits = [
      table("Waits", session.waits, (name) => name, [["Lock", lockLink]]),
      remainder(session.wait_count, session.waits.length),
    ];
    return [
      definitions("properties", [
        ["Note", session.note ? clientName(session) : "–"],
        ["Key", session.key],
        ["TTL", formatDuration(session.ttl)],
        ["Last keep-alive", [`${formatDuration(session.idle_for)} ago `, lateBadge(session)]],
        ["Expires in", formatDuration(session.expires_in)],
        ["Locks held", formatNumber(session.grant_count)],
        ["Ephemeral rows", formatNumber(session.rows)],
      ]),
      isOperator(info) && element("p", {}, sessionActions(session)),
      section("Waits for", session.waits.length > 0 ? waits : emptyState("It waits for no lock.")),
      section("Holds", grantTable(session)),
    ];
  },
};

/** The server has no filter for sessions. @param {URLSearchParams} query @param {Info} info */
async function loadMatches(query, info) {
  const search = query.get("search") ?? "";
  const { items, next } = await readPages("v1/sessions", "sessions", { after: query.get("after"), limit: PAGE_MAX });
  const matches = items.filter((session) => isMatch(session, search.toLowerCase()));
  const shown = matches.slice(0, ROWS_MAX);
  const hasMoreMatches = matches.length > shown.length;
  const rest = link("#sessions", { search, after: next }, "Search the following sessions");
  return [
    next && notice("warning", `Only ${formatNumber(items.length)} sessions were searched. `, rest),
    shown.length > 0 ? sessionTable(shown, info) : emptyState("No session that was searched matches."),
    remainder(matches.length, shown.length),
    pageLinks("#sessions", query, hasMoreMatches ? shown[ROWS_MAX - 1].id : null),
  ];
}

/** @param {Session} session @param {string} search in lower case */
function isMatch({ id, note, key, grants, waits }, search) {
  const texts = [id, note, key, ...grants.map((grant) => grant.name), ...waits];
  return texts.some((text) => text?.toLowerCase().includes(search));
}

/** @param {Session[]} sessions @param {Info} info */
function sessionTable(sessions, info) {
  const describe = (/** @type {Session} */ session) => [
    [sessionLink(session.id), " ", clientName(session), " ", lateBadge(session)],
    details(`key ${session.key}`),
  ];
  return table("Sessions", sessions, (session) => session.id, [
    ["Session", describe, "wide"],
    [
      "Holds",
      (session) =>
        lockLinks(
          session.grants.map((grant) => grant.name),
          session.grant_count,
        ),
    ],
    ["Waits for", (session) => lockLinks(session.waits, session.wait_count)],
    ["Expires in", (session) => formatDuration(session.expires_in), "number"],
    isOperator(info) && ["Actions", sessionActions, "actions"],
  ]);
}

/** @param {Session} session */
function grantTable({ grants, grant_count }) {
  if (grants.length === 0) return emptyState("It holds no lock.");
  const rows = table("Grants", grants, (grant) => grant.name, [
    ["Lock", (grant) => lockLink(grant.name)],
    ["Token", (grant) => String(grant.token), "number"],
  ]);
  return [rows, remainder(grant_count, grants.length)];
}

/** @param {string[]} names @param {number} total */
function lockLinks(names, total) {
  const lines = names.slice(0, LOCKS_SHOWN_MAX).map((name) => element("div", {}, lockLink(name)));
  return [lines, remainder(total, lines.length)];
}

/** @param {Session} session */
function lateBadge(session) {
  return session.idle_for > session.ttl * LATE_PART_OF_TTL && badge("warning", "keep-alive is late");
}
