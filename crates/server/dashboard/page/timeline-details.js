// The details of the selected span: its client, its end, and who blocked whom.

import {
  attribution,
  badge,
  clientName,
  definitions,
  details,
  link,
  lockLink,
  remainder,
  sessionLink,
} from "./components.js";
import { element } from "./dom.js";
import { formatCount } from "./format.js";
import { stepsOf } from "./timeline-blame.js";
import { formatMilliseconds, isIncident, lengthOf, outcomeOf, roleOf } from "./timeline-spans.js";
import { formatExactDateTime } from "./timeline-time.js";
import { button } from "./timeline-toolbar.js";

/** @import { Content } from "./types.js" */
/** @import { BlockedWait, Link, Root, Span } from "./timeline-types.js" */
/** @typedef {{ roots: Root[], blocked: BlockedWait[], wait?: Span, limits: string[] }} Explanation */
/** @typedef {{ select(span: Span): void, zoomTo(span: Span): void, close(): void }} Commands */

const ROOTS_SHOWN_MAX = 3;
/** Of the time of the main root. Every holder in a chain is the root for a moment before it releases its lock. */
const ROOT_PART_MIN = 0.02;
const BLOCKED_SHOWN_MAX = 20;
/** @type {Record<Link, string>} */
const LINKS = {
  own: "It",
  nested: "A command that it started",
  nested_in_shared: "A command under one of the holders",
  session: "Another task of its session",
};

/** @param {Span} span @param {Explanation | undefined} explanation nothing while it is read @param {Commands} commands */
export function spanDetails(span, explanation, commands) {
  const heading = element(
    "div",
    { class: "details-heading" },
    element("h2", {}, `${roleOf(span)}: `, clientName(span), " ", outcomeBadge(span)),
    button("Zoom", () => commands.zoomTo(span)),
    button("Close", commands.close),
  );
  const blame = span.kind === "wait" ? blockers : blockedWaits;
  const standbyText =
    span.purpose === "job"
      ? "This start waits for the outcome of a run, to repeat it if it fails."
      : "This lock is an election: a standby takes over when the leader stops.";
  const isRoutine = span.standby || (span.purpose === "election" && !explanation?.blocked.length);
  const causes = isRoutine
    ? element("p", {}, standbyText)
    : explanation
      ? [blame(span, explanation, commands), explanation.limits.map((limit) => details(limit))]
      : element("p", {}, "Loading…");
  return [heading, facts(span, explanation?.wait, commands), element("div", { class: "causes" }, causes)];
}

/** @param {Span} span */
export function outcomeBadge(span) {
  const tone = span.run?.outcome === "finished" ? "good" : span.isOpen && roleOf(span) === "Wait" ? "warning" : "plain";
  return badge(isIncident(span) ? "bad" : tone, outcomeOf(span));
}

/** The identifiers of the spans that an explanation names. @param {Explanation} explanation */
export function relatedIds({ roots, blocked }) {
  const steps = roots.flatMap(({ chain }) => stepsOf(chain));
  const spans = steps.flatMap(({ grant, next }) => (next ? [grant, next.wait] : grant));
  return new Set([...spans, ...blocked.flatMap(({ wait, through }) => [wait, ...through])].map(({ id }) => id));
}

/** @param {Span} span @param {Span | undefined} wait before a grant @param {Commands} commands */
function facts(span, wait, commands) {
  /** @type {[string, Content][]} */
  const entries = [
    ["Lock", [lockLink(span.lock), span.under && details(["under ", lockLink(span.under)])]],
    [span.kind === "wait" ? "Waited" : "Held for", formatMilliseconds(lengthOf(span))],
    [
      "Waited before",
      wait && button(formatMilliseconds(lengthOf(wait)), () => commands.select(wait), { class: "link" }),
    ],
    ["Start", formatExactDateTime(span.from)],
    ["End", span.isOpen ? "not yet" : formatExactDateTime(span.to)],
    ["Ended by", span.by && element("bdi", {}, span.by)],
    ["Reason", span.reason && element("bdi", {}, span.reason)],
    ["Token", span.token?.toString()],
    span.session ? ["Session", sessionLink(span.session)] : ["Owner", span.owner && element("bdi", {}, span.owner)],
  ];
  const present = entries.filter(([, value]) => value);
  return definitions("properties", present);
}

/** @param {Span} wait @param {Explanation} explanation @param {Commands} commands */
function blockers(wait, { roots }, commands) {
  const title = element("h3", {}, "Blocked by");
  if (roots.length === 0) {
    const why =
      "The changes are no longer stored, a lock had a delay, the request also needed another lock, or the grants were too short to be shown.";
    return [
      title,
      element("p", {}, `Root unknown. ${why} `, link("#incidents", { name: wait.lock }, "Stored incidents")),
    ];
  }
  const [main, ...others] = roots.filter((root) => root.blockedMs >= roots[0].blockedMs * ROOT_PART_MIN);
  const share = (/** @type {Root} */ root) =>
    `${formatMilliseconds(root.blockedMs)} of the ${formatMilliseconds(lengthOf(wait))}`;
  const items = stepsOf(main.chain).map(({ grant, next }) =>
    element(
      "li",
      { class: next ? undefined : "root" },
      [
        lockLink(grant.lock),
        " was held by ",
        spanButton(grant, commands),
        !next && [" ", badge("warning", "chain root")],
      ],
      next
        ? details(`${LINKS[next.link]} waited for ${next.wait.lock}`)
        : details(`It ${main.isCertain ? "caused" : "may have caused"} ${share(main)}`, [
            outcomeOf(grant),
            " ",
            attribution(grant.by, grant.reason),
          ]),
    ),
  );
  const rest = others
    .slice(0, ROOTS_SHOWN_MAX)
    .map((root) => details(["Also ", spanButton(root.grant, commands), ` on ${root.grant.lock}: ${share(root)}`]));
  const chain = element("ol", { class: "chain", "aria-label": "Blocked by" }, items);
  return [title, chain, rest, remainder(others.length, ROOTS_SHOWN_MAX)];
}

/** @param {Span} grant @param {Explanation} explanation @param {Commands} commands */
function blockedWaits(grant, { blocked, limits }, commands) {
  if (blocked.length === 0) return element("p", {}, "No client is known to have waited for this grant.");
  const items = blocked.slice(0, BLOCKED_SHOWN_MAX).map(({ wait, through, isCertain, blockedMs }) => {
    const path = [...through, grant].slice(1).map(({ lock }) => ` → ${lock}`);
    return element(
      "li",
      { "data-key": wait.id },
      element(
        "span",
        {},
        spanButton(wait, commands),
        details(["waited for ", lockLink(wait.lock), path], !isCertain && "a holder in between may not have waited"),
      ),
      element("strong", {}, formatMilliseconds(blockedMs)),
    );
  });
  return [
    element("h3", {}, `Blocked ${limits.length > 0 ? "at least " : ""}${formatCount(blocked.length, "waiter")}`),
    element("ul", { class: "blocked", "aria-label": "Blocked waiters" }, items),
    remainder(blocked.length, BLOCKED_SHOWN_MAX),
  ];
}

/** @param {Span} span @param {Commands} commands */
function spanButton(span, commands) {
  return button(clientName(span), () => commands.select(span), { class: "link" });
}
