// Finds who blocked whom in the past. The rules are those of the server's wait chain, applied to each moment.

import { isBlocked, lengthOf } from "./timeline-spans.js";

/** @import { BlockedWait, Interval, Link, Root, Span, Step } from "./timeline-types.js" */

/** Bounds the spans that one question visits: shared locks and shared sessions multiply the chains. */
const VISITS_MAX = 50_000;
/** The server computes the start of a span that has not ended from its length, and can be this late. */
const START_ERROR_MS_MAX = 20;

export class Blame {
  #visits = 0;
  #grants;
  #waits;
  #completeSince;
  /** @type {Map<Span, Map<Span, Link>>} */
  #dependents = new Map();

  /** @param {Span[]} spans @param {number} completeSince earlier links between locks are not known */
  constructor(spans, completeSince = 0) {
    this.#completeSince = completeSince;
    this.#grants = new SpanIndex(spans.filter((span) => span.kind === "grant" && !span.count));
    this.#waits = new SpanIndex(spans.filter(isBlocked));
  }

  /** Whether the last answer is incomplete. */
  get isCutOff() {
    return this.#visits > VISITS_MAX;
  }

  /** Whether waits during a span can be missing. @param {Span} span */
  isBeforeChanges(span) {
    return span.from < this.#completeSince;
  }

  /** The holders that blocked a wait and waited for nothing themselves, longest first. @param {Span} wait */
  rootsOf(wait) {
    this.#visits = 0;
    const known = { from: Math.max(wait.from, this.#completeSince), to: wait.to };
    // The holder at the end of a wait is often only a victim.
    if (!wait.isOpen && lengthOf(known) < lengthOf(wait) / 2) return [];
    const chains = groupBy(this.#chains(wait, known, [wait.lock]), ({ root }) => root);
    /** @type {Root[]} */
    const roots = [...chains].map(([grant, parts]) => ({
      grant,
      chain: longest(parts).step,
      isCertain: stepsOf(longest(parts).step).every(({ next }) => !next || isCertain(next.link)),
      blockedMs: coveredMs(parts),
    }));
    // Nor is a holder blamed for a wait of which most is unexplained.
    if (coveredMs([...chains.values()].flat()) < lengthOf(known) / 2 && !this.isCutOff) return [];
    return roots.sort((a, b) => b.blockedMs - a.blockedMs);
  }

  /** The waits that a grant blocked, directly or through other locks, longest first. @param {Span} grant */
  blockedBy(grant) {
    this.#visits = 0;
    const waits = groupBy(this.#blocked(grant, [grant], []), ({ wait }) => wait);
    /** @type {BlockedWait[]} */
    const blocked = [...waits].map(([wait, parts]) => ({
      wait,
      through: longest(parts).through,
      isCertain: longest(parts).links.every(isCertain),
      blockedMs: coveredMs(parts),
    }));
    return blocked.sort((a, b) => b.blockedMs - a.blockedMs);
  }

  /**
   * @param {Span} wait
   * @param {Interval} during
   * @param {string[]} locks on the way here, to which a chain does not return
   * @returns {(Interval & { root: Span, step: Step })[]}
   */
  #chains(wait, during, locks) {
    const grants = this.#visit(() => this.#grants.ofLock(wait.lock, during));
    return grants
      .filter((grant) => !isUpgrade(wait, grant))
      .flatMap((grant) => {
        const held = intersect(grant, during);
        /** A holder that waits is no root, even if its own blocker is unknown. @type {Interval[]} */
        const waiting = [];
        const further = this.#visit(() => this.#waits.ofAllLocks(held)).flatMap((next) => {
          const link = !locks.includes(next.lock) && this.#dependentsOf(next).get(grant);
          if (!link) return [];
          if (isCertain(link)) waiting.push(intersect(next, held));
          const chains = this.#chains(next, intersect(next, held), [...locks, next.lock]);
          return chains.map((chain) => ({ ...chain, step: { grant, next: { link, wait: next, step: chain.step } } }));
        });
        return [
          ...further,
          ...gaps(held, [...further, ...waiting]).map((gap) => ({ ...gap, root: grant, step: { grant } })),
        ];
      });
  }

  /**
   * @param {Interval} during
   * @param {Span[]} holders the last is the grant in question, and each other one is blocked by the next
   * @param {Link[]} links between the holders
   * @returns {(Interval & { wait: Span, through: Span[], links: Link[] })[]}
   */
  #blocked(during, holders, links) {
    const waits = this.#visit(() => this.#waits.ofLock(holders[0].lock, during));
    return waits
      .filter((wait) => !isUpgrade(wait, holders[0]))
      .flatMap((wait) => {
        const waited = intersect(wait, during);
        const further = this.#visit(() => [...this.#dependentsOf(wait)])
          .filter(([grant]) => holders.every(({ lock }) => lock !== grant.lock))
          .flatMap(([grant, link]) => this.#blocked(intersect(grant, waited), [grant, ...holders], [link, ...links]));
        return [{ ...waited, wait, through: holders.slice(0, -1), links }, ...further];
      });
  }

  /** The grants whose holders depend on a wait. @param {Span} wait */
  #dependentsOf(wait) {
    const known = this.#dependents.get(wait);
    if (known) return known;
    const grants = this.#visit(() => this.#grants.ofAllLocks(wait));
    /** @type {Map<Span, Link>} */
    const links = new Map();
    const earlier = grants.filter((grant) => grant.from <= wait.from + START_ERROR_MS_MAX);
    // The loop also visits the entries that it adds: a command can be nested several times.
    const inner = new Set([wait]);
    for (const { under } of inner) {
      const outer = earlier.filter((grant) => grant.lock === under);
      for (const grant of earlier.filter(({ owner }) => outer.some((holder) => holder.owner === owner))) {
        links.set(grant, outer.length > 1 ? "nested_in_shared" : "nested");
        inner.add(grant);
      }
    }
    for (const grant of grants.filter((grant) => !links.has(grant))) {
      if (grant.owner === wait.owner) links.set(grant, "own");
      else if (grant.session && grant.session === wait.session) links.set(grant, "session");
    }
    if (!this.isCutOff) this.#dependents.set(wait, links);
    return links;
  }

  /** @template T @param {() => T[]} find */
  #visit(find) {
    const spans = this.isCutOff ? [] : find();
    this.#visits += spans.length;
    return spans;
  }
}

/** @param {Step} step @returns {Step[]} */
export function stepsOf(step) {
  return [step, ...(step.next ? stepsOf(step.next.step) : [])];
}

/** Finds the spans that share more than an instant with an interval. */
class SpanIndex {
  #all;
  #byLock;

  /** @param {Span[]} spans */
  constructor(spans) {
    this.#all = withLatestEnds(spans);
    this.#byLock = new Map([...groupBy(spans, (span) => span.lock)].map(([lock, own]) => [lock, withLatestEnds(own)]));
  }

  /** @param {string} lock @param {Interval} interval */
  ofLock(lock, interval) {
    return search(this.#byLock.get(lock) ?? [], interval);
  }

  /** @param {Interval} interval */
  ofAllLocks(interval) {
    return search(this.#all, interval);
  }
}

/** @param {Link} link */
function isCertain(link) {
  return link === "own" || link === "nested";
}

/** A holder that waits for more of its own lock is not its own blocker. @param {Span} wait @param {Span} grant */
function isUpgrade(wait, grant) {
  return wait.owner === grant.owner;
}

/** Sorts by start, and adds to each span the latest end up to it. @param {Span[]} spans */
function withLatestEnds(spans) {
  let latestEnd = 0;
  return byStart(spans).map((span) => {
    latestEnd = Math.max(latestEnd, span.to);
    return { span, latestEnd };
  });
}

/** @param {ReturnType<typeof withLatestEnds>} entries @param {Interval} interval */
function search(entries, interval) {
  let [first, last] = [0, entries.length];
  while (first < last) {
    const middle = (first + last) >> 1;
    if (entries[middle].latestEnd > interval.from) last = middle;
    else first = middle + 1;
  }
  const found = [];
  for (let index = first; index < entries.length && entries[index].span.from < interval.to; index++) {
    if (lengthOf(intersect(entries[index].span, interval)) > 0) found.push(entries[index].span);
  }
  return found;
}

/** @param {Interval} a @param {Interval} b @returns {Interval} */
function intersect(a, b) {
  return { from: Math.max(a.from, b.from), to: Math.min(a.to, b.to) };
}

/** What the parts leave of the whole. @param {Interval} whole @param {Interval[]} parts */
function gaps(whole, parts) {
  const found = [];
  let from = whole.from;
  for (const part of [...byStart(parts), { from: whole.to, to: whole.to }]) {
    if (part.from > from) found.push({ from, to: part.from });
    from = Math.max(from, part.to);
  }
  return found;
}

/** Counts overlapping parts once. @param {Interval[]} parts */
function coveredMs(parts) {
  let [sum, end] = [0, 0];
  for (const { from, to } of byStart(parts)) {
    sum += Math.max(0, to - Math.max(from, end));
    end = Math.max(end, to);
  }
  return sum;
}

/** @template {Interval} T @param {T[]} intervals */
function byStart(intervals) {
  return [...intervals].sort((a, b) => a.from - b.from);
}

/** @template {Interval} T @param {T[]} intervals at least one */
function longest(intervals) {
  return intervals.reduce((a, b) => (lengthOf(b) > lengthOf(a) ? b : a));
}

/** @template T, Key @param {T[]} items @param {(item: T) => Key} keyOf */
function groupBy(items, keyOf) {
  /** @type {Map<Key, T[]>} */
  const groups = new Map();
  for (const item of items) {
    const group = groups.get(keyOf(item));
    if (group) group.push(item);
    else groups.set(keyOf(item), [item]);
  }
  return groups;
}
