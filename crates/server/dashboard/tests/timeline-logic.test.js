// The parts of the timeline that need no browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Blame } from "../page/timeline-blame.js";
import { inChainOrder, layOut } from "../page/timeline-layout.js";
import { fittedRange, rangeFromQuery, rangeOf, zoomed } from "../page/timeline-range.js";
import { Poll } from "../page/timeline-source.js";
import { parseTypedTime, ticksOf } from "../page/timeline-time.js";

/** @import { Span, Timeline } from "../page/timeline-types.js" */

process.env.TZ = "Europe/Berlin";
const NOW = Date.parse("2025-03-30T12:00:00Z");

/** @param {Span["kind"]} kind @returns {(lock: string, owner: string, from: number, to: number, facts?: Partial<Span>) => Span} */
function spanMaker(kind) {
  return (lock, owner, from, to, facts) => ({
    kind,
    id: `${kind} ${lock} ${owner}`,
    lock,
    owner,
    from,
    to,
    isOpen: false,
    ...facts,
  });
}
const [grant, wait] = [spanMaker("grant"), spanMaker("wait")];

/** The roots of the first span, each with its time. @param {Span[]} spans */
function roots(...spans) {
  return new Blame(spans).rootsOf(spans[0]).map((root) => `${root.grant.owner} ${root.blockedMs}`);
}

/** The waits behind the first span, each with its time. @param {Span[]} spans */
function blocked(...spans) {
  return new Blame(spans).blockedBy(spans[0]).map((found) => `${found.wait.owner} ${found.blockedMs}`);
}

/** @param {Span[]} spans @returns {Timeline} */
function lastHour(...spans) {
  const activity = { step: 60, grants: [], waiters: [], longest_wait: [] };
  const lanes = [{ name: "a", spans, actions: [] }];
  return {
    from: NOW - 3_600_000,
    to: NOW,
    now: NOW,
    isPresent: true,
    changesSince: 0,
    hasMore: false,
    lanes,
    activity,
  };
}

test("a holder is the root only while it waits for nothing", () => {
  const [victim, root] = [wait("a", "victim", 10, 100), grant("b", "root", 0, 80)];
  for (const [holder, waiter] of [
    [{}, { under: "a" }],
    [{}, { owner: "middle" }],
    [{ session: "s" }, { session: "s" }],
  ]) {
    const between = [grant("a", "middle", 0, 100, holder), wait("b", "inner", 20, 80, waiter)];
    assert.deepEqual(roots(victim, root, ...between), ["root 60", "middle 30"]);
    assert.equal(blocked(root, victim, ...between).filter((found) => found === "victim 60").length, 1);
    const blame = new Blame([victim, root, ...between]);
    const indirect = blame.blockedBy(root).find((found) => found.wait === victim);
    for (const found of [blame.rootsOf(victim)[0], indirect]) assert.equal(found?.isCertain, !("session" in holder));
  }
  assert.deepEqual(roots(victim, root, grant("a", "middle", 0, 100), wait("b", "stranger", 20, 80)), ["middle 90"]);
});

test("a chain follows several nested commands, and all locks of one request", () => {
  const outer = [grant("a", "outer", 0, 100), grant("b", "outer", 0, 100), grant("c", "inner", 5, 100, { under: "b" })];
  const spans = [...outer, wait("d", "innermost", 10, 100, { under: "c" }), grant("d", "root", 0, 100)];
  assert.deepEqual(roots(wait("a", "victim", 10, 100), ...spans), ["root 90"]);
});

test("a command that outlives its outer grant does not excuse the next holder", () => {
  const spans = [
    grant("a", "next", 50, 100),
    wait("b", "orphan", 10, 100, { under: "a" }),
    grant("b", "other", 0, 100),
  ];
  assert.deepEqual(roots(wait("a", "victim", 50, 100), ...spans), ["next 50"]);
});

test("a holder that upgrades its lock is blocked by the other holders only", () => {
  assert.deepEqual(roots(wait("a", "x", 10, 100), grant("a", "x", 0, 100), grant("a", "y", 0, 100)), ["y 90"]);
});

test("standbys are not blocked, and do not block the holders of their session", () => {
  const election = [grant("e", "leader", 0, 100), wait("e", "holder", 0, 100, { standby: true })];
  assert.deepEqual(blocked(...election), []);
  assert.deepEqual(roots(wait("a", "victim", 0, 100), grant("a", "holder", 0, 100), ...election), ["holder 100"]);
});

test("a cycle ends the chain, and a time that is reached on two paths counts once", () => {
  const cycle = [grant("a", "x", 0, 100), wait("a", "y", 0, 100), grant("b", "y", 0, 100), wait("b", "x", 0, 100)];
  assert.deepEqual(blocked(...cycle), ["y 100", "x 100"]);
  const readers = ["x", "y"].flatMap((owner) => [grant("a", owner, 0, 100), wait("b", owner, 0, 100)]);
  assert.deepEqual(roots(wait("a", "victim", 0, 100), grant("b", "root", 0, 100), ...readers), ["root 100"]);
});

test("the search is cut off when one session holds and waits for many locks", () => {
  const spans = Array.from({ length: 40 }, (_, index) => [
    wait(`${index}`, `w${index}`, 0, 100, { session: "s" }),
    grant(`${index}`, `g${index}`, 0, 100, { session: "s" }),
  ]).flat();
  const blame = new Blame(spans);
  blame.rootsOf(spans[0]);
  assert(blame.isCutOff);
});

test("the lanes of a chain come first, from its root, also with a hidden lock or a cycle", () => {
  const order = (/** @type {string} */ names, /** @type {Span[]} */ spans) => {
    const lanes = [...names].map((name) => ({ name, spans: spans.filter(({ lock }) => lock === name), actions: [] }));
    return inChainOrder(lanes, new Blame(spans))
      .map(({ name }) => name)
      .join("");
  };
  /** The holder of each lock waits for the lock before it. @param {string} locks @param {number} to */
  const chain = (locks, to) =>
    [...locks].flatMap((lock, index) => [grant(lock, lock, 0, to), wait(lock, locks[index + 1] ?? "last", 0, to)]);
  assert.equal(order("abcdefg", [...chain("dbg", 5000), ...chain("fc", 9000)]), "dbgfcae");
  assert.equal(order("adeg", chain("gbd", 5000)), "gdae");
  assert.equal(order("abd", chain("db", 500)), "abd");
  assert.match(order("abcd", [...chain("db", 5000), wait("b", "d", 0, 5000)]), /^(bd|db)ac$/);
});

test("overlapping waits get at most four rows: the longest, and the selected one", () => {
  const spans = [1, 2, 3, 4, 5, 6].map((index) => wait("a", `${index}`, index, 100 * index));
  const { rows, hidden } = layOut({ name: "a", spans, actions: [] }, spans[0].id);
  assert.deepEqual(rows.flatMap((row) => row.spans.map(({ owner }) => owner)).sort(), ["1", "4", "5", "6"]);
  assert.equal(hidden.length, 2);
});

test("the fitted range shows a scene that is ten minutes old, unless a client still waits", () => {
  const leader = grant("a", "leader", 0, NOW, { isOpen: true });
  const scene = grant("a", "deploy", NOW - 620_000, NOW - 600_000, { ended: "broken" });
  const routine = grant("b", "shop", NOW - 61_000, NOW - 60_000);
  assert.deepEqual(fittedRange(lastHour(leader, scene, routine)), { to: NOW - 598_000, duration: 24_000 });
  assert.deepEqual(fittedRange(lastHour(leader, routine)), { to: NOW - 59_900, duration: 1200 });
  const waiting = wait("a", "job", NOW - 5000, NOW, { isOpen: true });
  assert.deepEqual(fittedRange(lastHour(leader, scene, waiting)), { duration: 682_000 });
});

test("a zoom keeps its anchor and its bounds, and a range does not pass the present", () => {
  assert.deepEqual(zoomed({ from: 0, to: 8000 }, 0.5, 0.25), { from: 1000, to: 5000 });
  assert.deepEqual(zoomed({ from: 0, to: 1000 }, 0.5, 0.25), { from: 0, to: 1000 });
  assert.deepEqual(rangeOf({ from: NOW, to: NOW + 5000 }, NOW), { to: undefined, duration: 5000 });
  assert.equal(rangeFromQuery(new URLSearchParams("to=soon&duration=-1")), undefined);
});

test("ticks and typed times are local, also when daylight saving time begins", () => {
  const labels = ticksOf({ from: NOW - 86_400_000, to: NOW }, 4).map(({ label }) => label);
  assert.deepEqual(labels, ["18:00", "Mar 30", "06:00", "12:00"]);
  const typed = (/** @type {string} */ text) => {
    const interval = parseTypedTime(text, NOW);
    return interval && new Date(interval.from + 30_000).toISOString();
  };
  assert.equal(typed("3:12:00"), "2025-03-30T01:12:00.000Z");
  assert.equal(typed("23:00:00"), "2025-03-29T22:00:00.000Z");
  assert.equal(typed("2025-03-01 03:12:00 utc"), "2025-03-01T03:12:00.000Z");
  assert.equal(typed("Dec 26, 19:12:04"), "2024-12-26T18:12:04.000Z");
  for (const text of ["25:00", "Dez 26, 19:12", "2026-01-01 03:12", "noon"]) assert.equal(typed(text), undefined);
});

test("a read is repeated after ten times its duration, and only the last of the waiting subjects is read", async (t) => {
  let clock = 0;
  t.mock.method(performance, "now", () => clock);
  /** @type {string[]} */
  const reads = [];
  const poll = new Poll(() => 1000);
  const get = (/** @type {string} */ subject) =>
    poll.get(subject, async () => {
      reads.push(subject);
      clock += 500;
      return lastHour();
    });
  const results = await Promise.all(["a", "b", "c"].map(get));
  assert.deepEqual(results.map(Boolean), [false, false, true]);
  clock += 4999;
  await get("c");
  assert.deepEqual(reads, ["a", "c"]);
  clock += 1;
  await get("c");
  assert.deepEqual(reads, ["a", "c", "c"]);
});

test("no victim is blamed if the rest of the chain is not known", () => {
  const spans = [wait("a", "refunds", 0, 1000), grant("a", "settle", 0, 1000)];
  assert.equal(new Blame(spans).rootsOf(spans[0]).length, 1);
  assert.deepEqual(new Blame(spans, 900).rootsOf(spans[0]), []);
  assert.deepEqual(new Blame([...spans, wait("b", "settle", 0, 900)]).rootsOf(spans[0]), []);
});
