import { type Claim, type Job, type LockOptions, type Names, type OwnerPrefix, toClaim } from "./arguments.js";
import type { Backend } from "./backend.js";
import { enclosingHoldings, hasBlock, isAwaitedBy } from "./blocks.js";
import { now } from "./clock.js";
import { ClientClosedError, DeadlockError, LockHeldError, StopRequestedError, TenureError } from "./errors.js";
import { PublicGrant } from "./grant.js";
import type { Holding, Nesting } from "./holding.js";
import { type Cancel, following, OwnSignal } from "./signals.js";
import { after, inForeground, pause, within } from "./waiting.js";

const OWN_LOCK_WARNING_MS = 5000;
const END_MAX_MS = 5000;

/** The pending calls and unreleased grants of one client, and their end at `close`. */
export class Work {
  readonly backend: Backend;
  readonly #holdings = new Set<Holding>();
  /** The latest grant of each name, until a caller has been warned of waiting for it. */
  readonly #byName = new Map<string, Holding>();
  readonly #closed = new OwnSignal();
  /** Resolves when all grants are released and the session has ended. */
  #ended: Promise<unknown> | undefined;
  readonly #abandoned = new AbortController();

  constructor(backend: Backend) {
    this.backend = backend;
  }

  get isClosed(): boolean {
    return this.#closed.aborted;
  }

  /** Runs a call that keeps the process alive, and that these signals and `close` abort. */
  async call<T>(signals: (AbortSignal | undefined)[], run: (signal: OwnSignal) => Promise<T>): Promise<T> {
    try {
      return await inForeground(following([this.#closed, ...signals], run));
    } catch (error) {
      if (signals.some((signal) => signal?.reason === error)) throw error;
      if (error instanceof ClientClosedError) throw new ClientClosedError(error.code, error.message);
      // The frames of this package would fill the stack, which should show the caller.
      if (error instanceof TenureError) Error.captureStackTrace(error);
      throw error;
    }
  }

  async acquire(names: Names, options: LockOptions, ownerPrefix: OwnerPrefix, job?: Job): Promise<Holding> {
    const claim = toClaim(names, options, ownerPrefix);
    if (job) claim.job = job;
    const { outers, isExplicit } = findNesting(options);
    const calledAt = now();
    return await this.call([options.signal, options.waitSignal], async (signal) => {
      const own = outers.filter((outer) => this.#holdings.has(outer));
      const blocker = own.find((outer) => outer.isValid && sharedName(outer, claim));
      if (blocker) {
        // Until then, the callers have not begun to await this call.
        await pause(0, signal);
        if (isExplicit || isAwaitedBy(blocker)) throw this.#deadlockWith(blocker, claim);
      }
      const cancelWarning = this.#warnOfOwnLock(claim, blocker);
      try {
        const holding = await this.backend.acquire(claim, { outers: blocker ? [] : own, isExplicit }, signal);
        holding.waitedMs = now() - calledAt;
        holding.nestIn(outers.filter((outer) => !sharedName(outer, claim)));
        return this.track(holding);
      } finally {
        cancelWarning();
      }
    });
  }

  /** Returns `null` if others hold the lock. */
  async tryAcquire(names: Names, options: LockOptions, ownerPrefix: OwnerPrefix, job?: Job): Promise<Holding | null> {
    try {
      return await this.acquire(names, { ...options, wait: 0 }, ownerPrefix, job);
    } catch (error) {
      if (error instanceof LockHeldError) return null;
      throw error;
    }
  }

  /** Makes `close` wait for a new grant. Throws if it comes too late for that. */
  track(holding: Holding): Holding {
    if (this.isClosed) {
      holding.release().catch(() => {});
      throw this.#closed.reason;
    }
    this.#holdings.add(holding);
    for (const { name } of holding.locks) this.#byName.set(name, holding);
    void holding.finished.then(() => {
      this.#holdings.delete(holding);
      for (const { name } of holding.locks) if (this.#byName.get(name) === holding) this.#byName.delete(name);
    });
    return holding;
  }

  async close(limitMs: number, signal: AbortSignal | undefined): Promise<void> {
    const own = enclosingHoldings().filter((holding) => this.#holdings.has(holding));
    const others = [...this.#holdings].filter((holding) => !own.includes(holding));
    this.#closed.abort(
      new ClientClosedError("closed", "the client is closed: create a new one, or call close() later"),
    );
    this.#ended ??= this.#endAfterReleases();
    for (const holding of this.#holdings) holding.notify(new StopRequestedError(holding.name, { reason: "closed" }));
    const done = (own.length > 0 ? allFinished(others) : this.#ended).then(() => true);
    const waiting = following([signal, this.#abandoned.signal], (signal) => within(limitMs, done, signal));
    if (!(await inForeground(waiting).catch(() => false))) this.#abandon();
  }

  async #endAfterReleases(): Promise<void> {
    if (this.#holdings.size > 0) await allFinished([...this.#holdings]);
    await this.backend.end(END_MAX_MS);
  }

  #abandon(): void {
    if (this.#abandoned.signal.aborted) return;
    this.#abandoned.abort();
    this.backend.abandon();
    const names = [...this.#holdings].flatMap(({ locks }) => locks.map(({ name }) => name)).join(", ");
    if (names)
      this.backend.settings.warn(
        `close() has stopped waiting for the release of these locks, so they stay held until they expire; release them earlier, or raise its timeout: ${names}`,
      );
  }

  #deadlockWith(outer: Holding, claim: Claim): DeadlockError {
    const name = sharedName(outer, claim) as string;
    return new DeadlockError([{ name, waits_for: name, note: this.backend.settings.note }]);
  }

  /** Warns of a long wait that is a deadlock if the holder waits for the caller, which the client cannot see. */
  #warnOfOwnLock(claim: Claim, blocker: Holding | undefined): Cancel {
    const holder = blocker ?? claim.names.map((name) => this.#byName.get(name)).find((held) => held && !hasBlock(held));
    if (!holder || claim.permits) return () => {};
    const name = sharedName(holder, claim) as string;
    return after(OWN_LOCK_WARNING_MS, () => {
      if (this.#byName.get(name) !== holder) return;
      this.#byName.delete(name);
      this.backend.settings.warn(
        `a call waits for ${name}, a lock that this client already holds; if the holder awaits that call, this is a deadlock: release the lock first`,
      );
    });
  }
}

function findNesting({ under }: LockOptions): Nesting {
  if (under === undefined) return { outers: enclosingHoldings(), isExplicit: false };
  if (under === null) return { outers: [], isExplicit: true };
  const outer = PublicGrant.holdingOf(under);
  return { outers: [...outer.outers, outer], isExplicit: true };
}

function sharedName({ locks }: Holding, { names }: Claim): string | undefined {
  return locks.find(({ name }) => names.includes(name))?.name;
}

function allFinished(holdings: Holding[]): Promise<unknown> {
  return Promise.all(holdings.map(({ finished }) => finished));
}
