// One lock: wait chain, holders, queue and history.

import { holderActions, isOperator } from "./actions.js";
import { readLock } from "./api.js";
import {
  attribution,
  badge,
  clientName,
  details,
  emptyState,
  eventBadge,
  kindBadge,
  lockLink,
  ROWS_MAX,
  recallBadge,
  remainder,
  section,
  sessionLink,
  table,
} from "./components.js";
import { element } from "./dom.js";
import { formatCount, formatDuration, formatNumber } from "./format.js";
import { findWaitChain } from "./wait-chain.js";

/** @import { Claim, Content, Holder, Info, Lock, PastGrant, View, Waiter } from "./types.js" */
/** @import { ChainHolder, ChainLock } from "./wait-chain.js" */

/** @type {View} */
export const lockView = {
  section: "locks",
  title: (query) => query.get("name") || "Lock",
  async load({ info, query }) {
    const lock = await readLock(query.get("name") ?? "");
    const chain = await findWaitChain(lock);
    const hasChain = lock.queue_length > 0 || chain.holders.some(({ waits }) => waits.length > 0);
    const scope = details(
      info.key.prefixes.length > 0 && "Waits for locks outside the prefixes of this key are not shown",
    );
    return [
      summary(lock),
      hasChain &&
        section("Wait chain", element("ol", { class: "chain", "aria-label": "Wait chain" }, chainItems(chain)), scope),
      section("Holders", holderTable(lock, info)),
      section("Queue", queueTable(lock)),
      section("History", historyTable(lock)),
    ];
  },
};

/** Screen readers announce its changes, so it contains no times. @param {Lock} lock */
function summary(lock) {
  const unheld = lock.opens_in > 0 ? badge("warning", "unavailable") : badge("good", "free");
  const waiting = lock.queue_length > 0 && badge("warning", `${formatNumber(lock.queue_length)} waiting`);
  return element(
    "p",
    { role: "status", class: "summary" },
    lock.holders.length > 0 ? badge("plain", "held") : unheld,
    " ",
    kindBadge(lock),
    " ",
    waiting,
  );
}

/** A flat list, indented only where the chain branches. @param {ChainLock} link @returns {Content} */
function chainItems({ lock, holders, isRepeated }) {
  const name = lockLink(lock.name);
  if (isRepeated) return element("li", {}, name, " is shown above.");
  if (holders.length === 0) return element("li", { class: "root" }, name, " has no holder.", details(whyUnheld(lock)));
  const branches = holders.map((holder) => holderItems(lock, holder));
  if (branches.length === 1) return branches;
  const count = ` has ${formatCount(lock.holders.length, "holder")}:`;
  return element(
    "li",
    {},
    name,
    count,
    branches.map((items) => element("ol", {}, items)),
    remainder(lock.holders.length, holders.length),
  );
}

/** @param {Lock} lock @param {ChainHolder} link @returns {Content} */
function holderItems(lock, link) {
  const { holder, waits } = link;
  const isRoot = link.isComplete && waits.length === 0;
  const branches = waits.map(chainItems);
  const item = element(
    "li",
    { class: isRoot ? "root" : undefined, "data-key": `${holder.token} ${lock.name}` },
    [lockLink(lock.name), " is held by ", element("strong", {}, clientName(holder))],
    [` for ${formatDuration(holder.held_for)} `, isRoot && badge("warning", "chain root")],
    details(
      ...waits.map(
        (wait) => `${wait.isOtherTask ? "Another task in its session" : "This holder"} waits for ${wait.lock.name}`,
      ),
      isRoot && "No wait of this holder was found",
      isRoot && holder.session && nestedCommandHint(),
      !link.isComplete && "The search ends here: there are too many locks to read",
    ),
    branches.length > 1 && branches.map((items) => element("ol", {}, items)),
  );
  return [item, branches.length === 1 && branches];
}

/** @returns {Content} */
function nestedCommandHint() {
  const sessions = element("a", { href: "#sessions" }, "sessions");
  return ["a ", element("code", {}, "tenure lock"), " that it has started may still wait: see the ", sessions];
}

/** @param {Lock} lock */
function whyUnheld(lock) {
  if (lock.opens_in > 0) {
    return `It is unavailable for ${formatDuration(lock.opens_in)}, because of a lock delay or a minimum time between grants.`;
  }
  return lock.queue_length > 0 && "Its waiters are disconnected, or also need another lock.";
}

/** @param {Lock} lock @param {Info} info */
function holderTable(lock, info) {
  if (lock.holders.length === 0) return emptyState("No client holds this lock. ", whyUnheld(lock));
  const describe = (/** @type {Holder} */ holder) => [
    [clientName(holder), " ", recallBadge(holder)],
    details(...claimFacts(holder), `key ${holder.key}`),
    details(holder.recall && ["recalled ", attribution(holder.recall.by, holder.recall.reason)]),
  ];
  return table("Holders", lock.holders, (holder) => holder.token, [
    ["Holder", describe],
    ["Token", (holder) => String(holder.token), "number"],
    ["Held for", (holder) => formatDuration(holder.held_for), "number"],
    ["Expires in", (holder) => formatDuration(holder.expires_in), "number"],
    isOperator(info) && ["Actions", (holder) => holderActions(lock, holder), "actions"],
  ]);
}

/** @param {Lock} lock */
function queueTable(lock) {
  if (lock.queue.length === 0) return emptyState("No client waits.");
  const describe = (/** @type {Waiter} */ waiter) => [
    [`${waiter.position}. `, clientName(waiter), " ", waiter.absent && badge("warning", "disconnected")],
    details(...claimFacts(waiter)),
  ];
  const rows = table("Queue", lock.queue.slice(0, ROWS_MAX), (waiter) => `${waiter.session} ${waiter.owner}`, [
    ["Waiter", describe],
    ["Waiting for", (waiter) => formatDuration(waiter.waited), "number"],
    ["Gives up in", (waiter) => formatDuration(waiter.wait_left), "number"],
    ["Expected in", (waiter) => expectedWait(lock, waiter), "number"],
  ]);
  return [rows, remainder(lock.queue_length, ROWS_MAX)];
}

/**
 * The server estimates from earlier hold times alone, which say nothing about a holder that takes much longer.
 * @param {Lock} lock
 * @param {Waiter} waiter
 */
function expectedWait(lock, { expected_in }) {
  if (typeof expected_in !== "number") return "unknown";
  const estimate = formatDuration(lock.opens_in + expected_in);
  const usualMax = 2 * Math.max(1, ...lock.history.map((past) => past.held));
  const isOverdue = lock.holders.length > 0 && lock.holders.every((holder) => holder.held_for > usualMax);
  return isOverdue ? [badge("warning", "overdue"), details(`usually ${estimate}`)] : `about ${estimate}`;
}

/** @param {Claim} claim @returns {Content[]} */
function claimFacts({ mode, weight, session }) {
  return [
    mode === "shared" && mode,
    weight !== undefined && formatCount(weight, "permit"),
    session && ["session ", sessionLink(session)],
  ];
}

/** @param {Lock} lock */
function historyTable({ history }) {
  if (history.length === 0) return emptyState("No earlier grant is stored.");
  const ended = (/** @type {PastGrant} */ past) =>
    element("time", { datetime: past.at, title: past.at }, `${formatDuration(past.ended_ago)} ago`);
  return table("History", history, (past) => past.token, [
    ["Holder", clientName],
    ["Outcome", (past) => [eventBadge(past.ended), details(attribution(past.by, past.why))]],
    ["Token", (past) => past.token?.toString(), "number"],
    ["Waited", (past) => formatDuration(past.waited), "number"],
    ["Held for", (past) => formatDuration(past.held), "number"],
    ["Ended", ended, "number"],
  ]);
}
