import { type Claim, dueAfterMs, type Job } from "./arguments.js";
import type { Backend } from "./backend.js";
import { type Holder, LockLostError } from "./errors.js";
import { Holding, type Issuer, type Nesting } from "./holding.js";
import type { Settings } from "./settings.js";
import type { OwnSignal, Signal } from "./signals.js";
import { after, Mailbox } from "./waiting.js";
import { type Granted, type Reply, toError, tokensOf, type View } from "./wire.js";

/** Without a holding, it is handed over. */
type Entry = { claim: Claim; granted: Granted; holding?: Holding };
/** `holding` is that of its scheduled run, or of the last retry. */
type Period = { endsAt: number; retries: number; holding: Holding };

/** The locks of one `FakeTenure`. `atLeast` and intervals go by `Date.now()`, which a test can set. */
export class MemoryBackend implements Backend, Issuer {
  readonly settings: Settings;
  /** By their leases. */
  readonly #entries = new Map<string, Entry>();
  readonly #waiters = new Map<Claim, Mailbox<Holding>>();
  readonly #watchers = new Set<Mailbox<true>>();
  readonly #opensAt = new Map<string, number>();
  readonly #periods = new Map<string, Period>();
  readonly #waitingJobs = new Set<string>();
  #lastToken = 0;
  #revision = 0;

  constructor(settings: Settings) {
    this.settings = settings;
  }

  holdingsOf(name: string): Holding[] {
    return this.#entriesOf(name).flatMap(({ holding }) => holding ?? []);
  }

  acquire(claim: Claim, _: Nesting, signal: OwnSignal): Promise<Holding> {
    return claim.job ? this.#startJob(claim, claim.job, signal) : this.#enqueue(claim, signal);
  }

  async resume({ names, atMost }: Claim, lease: string): Promise<Holding> {
    const entry = this.#entries.get(lease);
    if (!entry) throw new LockLostError(names[0], { reason: "handed_over" });
    this.#entries.delete(lease);
    return this.#grant({ ...entry.claim, atMost });
  }

  async view(name: string): Promise<View> {
    return { holders: this.#holdersOf(name), cursor: String(this.#revision) };
  }

  async waitForChange(_: string, cursor: string, signal: OwnSignal): Promise<void> {
    if (cursor !== String(this.#revision)) return;
    const mailbox = new Mailbox<true>();
    this.#watchers.add(mailbox);
    await mailbox.take(Infinity, signal).finally(() => this.#watchers.delete(mailbox));
  }

  async end(): Promise<void> {}

  abandon(): void {
    for (const { holding } of this.#entries.values()) holding?.lose({ reason: "closed" });
  }

  check(): void {}

  async release({ lease }: Holding): Promise<undefined> {
    this.#entries.delete(lease);
    this.#serve();
  }

  async handOver({ lease }: Holding): Promise<Reply<Granted>> {
    return { kind: "done", body: this.#add((this.#entries.get(lease) as Entry).claim).granted };
  }

  async #enqueue(claim: Claim, signal: Signal): Promise<Holding> {
    const mismatch = claim.names.find((name) => this.#claimsOf(name).some(({ permits }) => permits !== claim.permits));
    if (mismatch && !claim.job)
      throw toError({
        status: 409,
        code: "capacity_mismatch",
        detail: `the lock ${mismatch} is in use with another value of permits: all callers must pass the same`,
      });
    const mailbox = new Mailbox<Holding>();
    this.#waiters.set(claim, mailbox);
    this.#serve();
    try {
      const holding = await mailbox.take(claim.wait, signal);
      if (holding) return holding;
      const holders = claim.names.flatMap((name) => this.#holdersOf(name));
      throw toError({
        status: 409,
        code: claim.wait > 0 ? "timed_out" : "held",
        detail: `${claim.names} is held`,
        holders,
      });
    } catch (error) {
      this.#waiters.delete(claim);
      for (const [lease, entry] of this.#entries) if (entry.claim === claim) this.#entries.delete(lease);
      this.#serve();
      throw error;
    }
  }

  /** There is no calendar, so the period of a cron expression begins with its first run, and never ends. */
  async #startJob(claim: Claim, job: Job, signal: Signal): Promise<Holding> {
    const [name] = claim.names;
    const last = this.#periods.get(name);
    const outcome = last?.holding.runEnd?.outcome;
    const isDue = !last || outcome === "not_begun" || Date.now() >= last.endsAt;
    const mayRun = isDue || job.rerun || (outcome !== "finished" && last.retries < (job.retries ?? 0));
    const hasRoom = this.#claimsOf(name).length === 0 && this.#hasRoom(name, claim);
    const mayWait = isDue && job.schedule && job.startWait && !last?.holding.isValid && !this.#waitingJobs.has(name);
    if (!mayRun && hasRoom && outcome !== "finished")
      this.settings.warn(
        `the job ${name} is skipped, because it has already run in this period (outcome: ${outcome}): to repeat it, pass retries or rerun`,
      );
    if (!mayRun || !(hasRoom || mayWait)) throw toError({ status: 409, code: "held" });
    const holding = hasRoom ? this.#grant(claim) : await this.#enqueueJob(claim, job, signal);
    this.#waitingJobs.delete(name);
    if (job.schedule) holding.scheduledAt = last?.holding.scheduledAt ?? Math.floor(Date.now() / 1000) * 1000;
    if (isDue && !(job.rerun && job.every))
      this.#periods.set(name, { endsAt: Date.now() + dueAfterMs(job), retries: 0, holding });
    else if (last && !job.rerun) this.#periods.set(name, { ...last, retries: last.retries + 1, holding });
    this.#serve();
    return holding;
  }

  /** After a grant, the job counts as waiting until the caller has recorded its period. */
  async #enqueueJob(claim: Claim, { startWait = 0 }: Job, signal: Signal): Promise<Holding> {
    const [name] = claim.names;
    this.#waitingJobs.add(name);
    try {
      return await this.#enqueue({ ...claim, wait: startWait }, signal);
    } catch (error) {
      this.#waitingJobs.delete(name);
      if (!signal.aborted)
        this.settings.warn(`the job ${name} is skipped: its lock was still held after startWait (${startWait} ms)`);
      throw error;
    }
  }

  /** Grants what is free, and lets no waiter pass an earlier one. */
  #serve(): void {
    const awaited = new Set<string>();
    for (const [claim, mailbox] of this.#waiters) {
      if (claim.names.every((name) => !awaited.has(name) && this.#hasRoom(name, claim))) {
        this.#waiters.delete(claim);
        mailbox.put(this.#grant(claim));
      } else if (claim.wait === 0) {
        this.#waiters.delete(claim);
      } else {
        for (const name of claim.names) awaited.add(name);
      }
    }
    this.#revision++;
    for (const watcher of this.#watchers) watcher.put(true);
  }

  #hasRoom(name: string, { shared, weight, permits = 1 }: Claim): boolean {
    const entries = this.#entriesOf(name);
    if (Date.now() < (this.#opensAt.get(name) ?? 0)) return false;
    if (shared) return entries.every(({ claim }) => claim.shared);
    return entries.reduce((sum, { claim }) => sum + claim.weight, weight) <= permits;
  }

  #grant(claim: Claim): Holding {
    if (claim.atLeast > 0) {
      for (const name of claim.names) this.#opensAt.set(name, Date.now() + claim.atLeast);
      // A timer can run a millisecond early.
      after(claim.atLeast + 2, () => this.#serve());
    }
    const entry = this.#add(claim);
    entry.holding = new Holding(entry.granted, claim, this);
    return entry.holding;
  }

  #add(claim: Claim): Entry {
    const locks = claim.names.map((name) => ({ name, token: ++this.#lastToken }));
    const entry = { claim, granted: { lease: `lease-${this.#lastToken}`, owner: claim.ownerPrefix, locks } };
    this.#entries.set(entry.granted.lease, entry);
    return entry;
  }

  /** Those of the holders and the waiters. */
  #claimsOf(name: string): Claim[] {
    const waiting = [...this.#waiters.keys()].filter(({ names }) => names.includes(name));
    return [...this.#entriesOf(name).map(({ claim }) => claim), ...waiting];
  }

  #entriesOf(name: string): Entry[] {
    return [...this.#entries.values()].filter(({ claim }) => claim.names.includes(name));
  }

  #holdersOf(name: string): Holder[] {
    return this.#entriesOf(name).flatMap(({ claim, granted }) =>
      tokensOf(granted)
        .filter((lock) => lock.name === name)
        .map(({ token }) => ({ token, session: null, note: claim.note ?? this.settings.note })),
    );
  }
}
