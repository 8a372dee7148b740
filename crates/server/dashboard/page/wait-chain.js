// Shows the wait chain that the server has computed.

import { get, pathSegment } from "./api.js";
import { badge, clientName, details, lockLink } from "./components.js";
import { element } from "./dom.js";
import { formatCount, formatDuration, isOfPool } from "./format.js";

/** @import { Content, Holder, Step } from "./types.js" */
/** @typedef {Step & { waits: Link[] }} Link `waits`: the holders of the locks that this holder waits for. */

const WAITERS = { own: "This holder", nested: "A command that it started", session: "Another task in its session" };

/** One link for each holder of the lock. @param {string} name */
export async function readChain(name) {
  /** @type {{ steps: Step[] }} */
  const { steps } = await get(`v1/wait_chains/${pathSegment(name)}`);
  /** @type {Link[][]} */
  const levels = [[]];
  for (const step of steps) {
    /** @type {Link} */
    const link = { ...step, waits: [] };
    levels[step.depth].push(link);
    levels[step.depth + 1] = link.waits;
  }
  return levels[0];
}

/** @param {Link[]} chain */
export function chainList(chain) {
  return element("ol", { class: "chain", "aria-label": "Wait chain" }, lockItems(chain));
}

/** Says for what a holder waits. @param {Link[]} chain @param {Holder} holder @returns {Content} */
export function holderWaits(chain, holder) {
  const link = findLink(chain, holder);
  if (link?.state !== "waits") return undefined;
  // The server does not know whether a holder depends on another task in its session.
  const isCertain = link.waits.some(({ waiter }) => waiter?.link !== "session");
  return [isCertain ? "waits for " : "may wait for ", listed([...byLock(link.waits).keys()].map(lockLink))];
}

/** The roots, if they are not the holders themselves. @param {Link[]} chain @returns {Content} */
export function chainRoots(chain) {
  const roots = findRoots(chain, chain).filter((root) => root.depth > 0);
  return roots.length > 0 && ["chain root: ", listed(roots.map(describeRoot))];
}

/** Why it can be a mistake to end a holder's grant. @param {Link[]} chain @param {Holder} holder @returns {Content} */
export function waitWarning(chain, holder) {
  const link = findLink(chain, holder);
  if (link?.state === "unknown") return "This holder can itself be waiting: the server has not followed its waits.";
  if (link?.state !== "waits") return undefined;
  const roots = findRoots(chain, [link]);
  const advice =
    roots.length === 1
      ? ["The root of the chain is ", describeRoot(roots[0]), ". Check it first."]
      : ["The roots of the chain are ", listed(roots.map(describeRoot)), ". Check them first."];
  return ["This holder itself ", holderWaits(chain, holder), ". ", roots.length > 0 && advice];
}

/** @param {Link[]} chain @param {Holder} holder */
function findLink(chain, holder) {
  return chain.find((link) => link.holder?.token === holder.token);
}

/** @param {Link[]} chain @param {Link[]} start */
function findRoots(chain, start) {
  const all = flatten(chain);
  // A set also visits what is added during the loop, and only once.
  const reached = new Set(start);
  for (const link of reached) {
    const next = link.state === "repeated" ? all.filter((other) => other.lock === link.lock) : link.waits;
    for (const other of next) reached.add(other);
  }
  return [...reached].filter((link) => link.state === "root");
}

/** @param {Link[]} links @returns {Link[]} */
function flatten(links) {
  return links.flatMap((link) => [link, ...flatten(link.waits)]);
}

/** @param {Link[]} links */
function byLock(links) {
  return new Map(links.map(({ lock }) => [lock, links.filter((link) => link.lock === lock)]));
}

/** @param {Link} root @returns {Content} */
function describeRoot({ holder, lock }) {
  return [clientName(holder ?? {}), ", which holds ", lockLink(lock)];
}

/** @param {Content[]} items @returns {Content} */
function listed(items) {
  return items.map((item, index) => [index > 0 && " and ", item]);
}

/** A flat list, indented only where the chain branches. @param {Link[]} links of one lock @returns {Content} */
function lockItems(links) {
  const more = links.at(-1)?.more_holders ?? 0;
  if (links.length + more <= 1) return links.map(linkItems);
  return element(
    "li",
    {},
    [lockLink(links[0].lock), ` has ${formatCount(links.length + more, "holder")}:`],
    links.map((link) => element("ol", {}, linkItems(link))),
    details(more > 0 && `and ${formatCount(more, "more holder")}, whose waits are not shown`),
  );
}

/** @param {Link} link */
function describeLink({ waiter, lock }) {
  const pool = waiter && isOfPool(waiter) ? "a pool with " : "";
  return `${WAITERS[waiter?.link ?? "own"]} waits for ${pool}${lock}`;
}

/** @param {Link} link @returns {Content} */
function linkItems({ lock, holder, state, waits }) {
  const name = lockLink(lock);
  const unknown = state === "unknown" && "Not followed: the chain is too long, or leaves the prefixes of this key";
  if (state === "repeated") return element("li", {}, name, " is shown above.");
  if (state === "free") {
    const why = "It has a delay, or its waiters are disconnected or also need another lock";
    return element("li", { class: "root" }, name, " has no holder.", details(why));
  }
  if (!holder) return element("li", {}, name, details(unknown));
  const groups = [...byLock(waits).values()];
  const branches = groups.map(lockItems);
  const item = element(
    "li",
    { class: state === "root" ? "root" : undefined, "data-key": `${holder.token} ${lock}` },
    [name, " is held by ", element("strong", {}, clientName(holder))],
    [` for ${formatDuration(holder.held_for)} `, state === "root" && badge("warning", "chain root")],
    details(
      ...groups.map(([link]) => describeLink(link)),
      state === "root" && "It waits for no lock: check it first",
      unknown,
    ),
    branches.length > 1 && branches.map((items) => element("ol", {}, items)),
  );
  return [item, branches.length === 1 && branches];
}
