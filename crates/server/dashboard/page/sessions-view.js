// The list of sessions, and one session.

import { isOperator, sessionActions } from "./actions.js";
import { ignore, listSessions, PAGE_MAX, readSession } from "./api.js";
import {
  badge,
  clientName,
  definitions,
  details,
  emptyState,
  lockLink,
  pageLinks,
  ROWS_MAX,
  remainder,
  section,
  sessionLink,
  table,
} from "./components.js";
import { element } from "./dom.js";
import { formatDuration, formatNumber } from "./format.js";

/** @import { Info, Session, View } from "./types.js" */

const LOCKS_SHOWN_MAX = 3;
/** A client sends a keep-alive every third of the TTL, so after this part of it one is missing. */
const LATE_PART_OF_TTL = 2 / 3;

/** @type {View} */
export const sessionsView = {
  section: "sessions",
  title: () => "Sessions",
  async load({ info, query }) {
    const { sessions, next } = await listSessions({ after: query.get("after"), limit: ROWS_MAX });
    const none = next || query.has("after") ? "This page has no session that the key can see." : "No session is open.";
    return [sessions.length > 0 ? sessionTable(sessions, info) : emptyState(none), pageLinks("#sessions", query, next)];
  },
};

/** @type {View} */
export const sessionView = {
  section: "sessions",
  title: (query) => `Session ${query.get("id") ?? ""}`,
  async load({ info, query }) {
    const session = await readSession(query.get("id") ?? "").catch(ignore(403, 404));
    if (!session) return emptyState("This session has ended, or the key cannot see it.");
    const waits = table("Waits", session.waits, (name) => name, [["Lock", lockLink]]);
    return [
      definitions("properties", [
        ["Note", session.note ? clientName(session) : "–"],
        ["Key", session.key],
        ["TTL", formatDuration(session.ttl)],
        ["Last keep-alive", [`${formatDuration(session.idle_for)} ago `, lateBadge(session)]],
        ["Expires in", formatDuration(session.expires_in)],
        ["Ephemeral rows", formatNumber(session.rows)],
      ]),
      isOperator(info) && element("p", {}, sessionActions(session)),
      section("Waits for", session.waits.length > 0 ? waits : emptyState("It waits for no lock.")),
      section("Holds", grantTable(session)),
    ];
  },
};

/** @param {Session[]} sessions @param {Info} info */
function sessionTable(sessions, info) {
  const describe = (/** @type {Session} */ session) => [
    [sessionLink(session.id), " ", clientName(session), " ", lateBadge(session)],
    details(`key ${session.key}`),
  ];
  return table("Sessions", sessions, (session) => session.id, [
    ["Session", describe, "wide"],
    ["Holds", (session) => lockLinks(session.grants.map((grant) => grant.name))],
    ["Waits for", (session) => lockLinks(session.waits)],
    ["Expires in", (session) => formatDuration(session.expires_in), "number"],
    isOperator(info) && ["Actions", sessionActions, "actions"],
  ]);
}

/** @param {Session} session */
function grantTable({ grants }) {
  if (grants.length === 0) return emptyState("It holds no lock.");
  const rows = table("Grants", grants, (grant) => grant.name, [
    ["Lock", (grant) => lockLink(grant.name)],
    ["Token", (grant) => String(grant.token), "number"],
  ]);
  return [rows, details(grants.length >= PAGE_MAX && "The session can hold more locks than the server lists.")];
}

/** @param {string[]} names */
function lockLinks(names) {
  const lines = names.slice(0, LOCKS_SHOWN_MAX).map((name) => element("div", {}, lockLink(name)));
  return [lines, names.length >= PAGE_MAX ? details("and many more") : remainder(names.length, LOCKS_SHOWN_MAX)];
}

/** @param {Session} session */
function lateBadge(session) {
  return session.idle_for > session.ttl * LATE_PART_OF_TTL && badge("warning", "keep-alive is late");
}
