import type { Claim } from "./arguments.js";
import { now } from "./clock.js";
import { LockLostError, OutcomeUnknownError, type Problem, StopRequestedError, TenureError } from "./errors.js";
import type { Settings } from "./settings.js";
import type { Cancel } from "./signals.js";
import { after, inForeground, within } from "./waiting.js";
import {
  type Granted,
  type LockToken,
  type Rejection,
  type Reply,
  type RunEnd,
  type Target,
  toError,
  tokensOf,
} from "./wire.js";

/** How long the release of a lost grant, for which no caller waits, keeps the process alive. */
const LOST_RELEASE_MAX_MS = 1000;

/** What a grant depends on: its session, the run of a job, or the memory of a fake. No method rejects. */
export interface Issuer {
  readonly settings: Settings;
  /** Reads the clock, and marks grants as lost if their validity has ended. */
  check(): void;
  release(holding: Holding): Promise<Rejection | undefined>;
  /** Returns nothing if the outcome is unknown. */
  handOver(holding: Holding, ttlMs: number): Promise<Reply<Granted> | undefined>;
}

/** The grants around an acquire, the innermost last. Unless the caller has named them, they may not wait for it. */
export type Nesting = { outers: Holding[]; isExplicit: boolean };

/** The state of a grant. It has no reference to the caller's `Grant`, so that the garbage collector can report that. */
export class Holding {
  readonly name: string;
  readonly locks: LockToken[];
  /** As the server names them: with the prefix. */
  readonly serverLocks: LockToken[];
  readonly lease: string;
  readonly note: string | undefined;
  readonly issuer: Issuer;
  /** When `atMost` frees it. */
  readonly releaseAt: number;
  /** Resolves when its release has ended in any way. */
  readonly finished: Promise<void>;
  outers: Holding[] = [];
  waitedMs = 0;
  /** Of a run with a cron expression, in milliseconds since 1970. */
  scheduledAt: number | undefined;
  isReleased = false;
  /** The first request to stop, or the loss. The caller's own signal is none. */
  notice: LockLostError | undefined;
  readonly #inners = new Set<Holding>();
  readonly #lostAt: number;
  readonly #timers: Cancel[];
  #runEnd: RunEnd | undefined;
  #finish = () => {};
  #loss: LockLostError | undefined;
  #abort: { reason: unknown } | undefined;
  #controller: AbortController | undefined;
  #stopController: AbortController | undefined;
  #freed: Promise<{ rejection: Rejection | undefined }> | undefined;

  constructor(granted: Granted, { names, atMost, note, job }: Claim, issuer: Issuer) {
    const { grace } = issuer.settings;
    this.name = names[0];
    this.lease = granted.lease;
    this.note = note;
    this.issuer = issuer;
    this.serverLocks = tokensOf(granted);
    this.locks = this.#locksOf(granted);
    this.#runEnd = job && { outcome: "not_begun" };
    this.finished = new Promise((resolve) => (this.#finish = resolve));
    this.#lostAt = now() + atMost;
    this.releaseAt = this.#lostAt + grace;
    this.#timers = [after(atMost, () => this.lose({ reason: "at_most" })), after(atMost + grace, () => this.#free())];
  }

  /**
   * The name saves the server a search. Of several locks none is named: if that one has forgotten the lease, the others
   * would stay held.
   */
  get target(): Target {
    return { lease: this.lease, name: this.locks.length === 1 ? this.serverLocks[0]?.name : undefined };
  }

  get isValid(): boolean {
    return !this.loss && !this.isReleased;
  }

  get loss(): LockLostError | undefined {
    this.#update();
    return this.#loss;
  }

  get signal(): AbortSignal {
    this.#controller ??= createController(() => this.#update());
    this.#update();
    this.#abortSignals();
    return this.#controller.signal;
  }

  get stopSignal(): AbortSignal {
    this.#stopController ??= createController(() => this.#update());
    this.#update();
    this.#abortSignals();
    return this.#stopController.signal;
  }

  /** What its release reports, if it is the grant of a job. */
  get runEnd(): RunEnd | undefined {
    if (this.#loss && this.#runEnd?.outcome === "finished") return { outcome: "stopped", detail: this.#loss.reason };
    return this.#runEnd;
  }

  setRunEnd(end: RunEnd): void {
    this.#runEnd = end;
  }

  /** Makes it get the notices of these grants. */
  nestIn(outers: Holding[]): void {
    this.outers = outers.filter((outer) => !outer.isReleased);
    for (const outer of this.outers) {
      outer.#inners.add(this);
      if (outer.notice) this.notify(outer.notice);
    }
  }

  /** The first loss counts, and none after the release. */
  lose(problem: Problem, cause?: Error): void {
    if (this.#loss || this.isReleased) return;
    this.#loss = new LockLostError(this.name, problem, cause);
    this.notify(this.#loss);
    if (problem.reason !== "closed") this.issuer.settings.warn(this.#loss.message);
  }

  recall(recall: Problem & { within: number }): void {
    if (this.notice || this.isReleased) return;
    const notice = new StopRequestedError(this.name, { ...recall, reason: "recalled" });
    this.notify(notice);
    this.issuer.settings.warn(notice.message);
  }

  /** Tells its work to stop, and that of the grants inside it. */
  notify(notice: LockLostError): void {
    if (this.notice || this.isReleased) return;
    this.notice = notice;
    const inners = [...this.#inners];
    this.abort(notice);
    for (const inner of inners) inner.notify(notice);
  }

  /** Aborts its signals. That alone does not end the grant. */
  abort(reason: unknown): void {
    if (this.isReleased) return;
    this.#abort ??= { reason };
    this.#abortSignals();
  }

  async release(signal?: AbortSignal): Promise<void> {
    const { loss } = this;
    if (this.isReleased) return await within(Infinity, this.finished, signal);
    this.#endWork();
    const limitMs = loss ? LOST_RELEASE_MAX_MS : this.issuer.settings.connectTimeout;
    const freed = inForeground(within(limitMs, this.#free()));
    void freed.then(this.#finish);
    if (loss) throw loss;
    const result = await within(Infinity, freed, signal);
    if (!result) {
      const message = this.#runEnd
        ? `no server has confirmed the end of the job ${this.name}: its lock may still be held, and its outcome may be missing`
        : `${this.name} may not be released`;
      throw new OutcomeUnknownError("unknown", message);
    }
    if (result.rejection) throw this.#explain(result.rejection);
  }

  /** The grant ends here in any case. */
  async handOver(ttlMs: number): Promise<{ lease: string; locks: LockToken[] }> {
    if (!this.isValid) throw this.#loss ?? this.#releasedError();
    this.#endWork();
    const reply = await inForeground(this.issuer.handOver(this, ttlMs));
    // After a success, the server ignores the old lease.
    void this.#free();
    this.#finish();
    if (!reply)
      throw new OutcomeUnknownError(
        "unknown",
        `no server has confirmed handOver() of the lock ${this.name}: stop the work; the lock can stay held for goodFor (${ttlMs} ms)`,
      );
    if (reply.kind === "rejected") throw this.#explain(reply.rejection);
    return { lease: reply.body.lease, locks: this.#locksOf(reply.body) };
  }

  #locksOf(granted: Granted): LockToken[] {
    return tokensOf(granted).map(({ name, token }) => ({ name: this.issuer.settings.prefix.remove(name), token }));
  }

  #update(): void {
    if (this.#loss || this.isReleased) return;
    if (now() >= this.#lostAt) this.lose({ reason: "at_most" });
    this.issuer.check();
    for (const outer of this.outers) if (now() >= outer.#lostAt) outer.#update();
  }

  #abortSignals(): void {
    if (this.#abort) {
      this.#stopController?.abort(this.#abort.reason);
      this.#controller?.abort(this.#abort.reason);
    } else if (this.isReleased) {
      this.#controller?.abort(this.#releasedError());
    }
  }

  #endWork(): void {
    this.isReleased = true;
    for (const cancel of this.#timers) cancel();
    for (const outer of this.outers) outer.#inners.delete(this);
    this.outers = [];
    this.#abortSignals();
  }

  #free(): Promise<{ rejection: Rejection | undefined }> {
    this.#freed ??= this.issuer.release(this).then((rejection) => ({ rejection }));
    return this.#freed;
  }

  #explain(rejection: Rejection): Error {
    if (rejection.status === 410) this.#loss = new LockLostError(this.name, rejection);
    return this.#loss ?? toError(rejection);
  }

  #releasedError(): Error {
    return new TenureError(
      "released",
      `the lock ${this.name} was released: work that needs it must end before the release`,
    );
  }
}

/** A controller whose signal calls `update` before it tells its state. */
function createController(update: () => void): AbortController {
  const controller = new AbortController();
  for (const property of ["aborted", "reason", "throwIfAborted"]) {
    const get = () => {
      update();
      return Reflect.get(AbortSignal.prototype, property, controller.signal);
    };
    Object.defineProperty(controller.signal, property, { get });
  }
  return controller;
}
