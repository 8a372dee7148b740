import { hostname } from "node:os";
import { type Claim, demand, type Job } from "./arguments.js";
import { backoffMs, utcOffsets, zoneName } from "./clock.js";
import { OutcomeUnknownError, RequestError, UnavailableError } from "./errors.js";
import type { Holding, Issuer, Nesting } from "./holding.js";
import { explainWrongSettings, SessionOpener } from "./opener.js";
import type { RemoteBackend } from "./remote.js";
import { toRequestId } from "./request.js";
import { retryDelayMs } from "./servers.js";
import type { Session } from "./session.js";
import type { Settings } from "./settings.js";
import type { Cancel, OwnSignal } from "./signals.js";
import { after, CLEANUP_MAX_MS, inForeground, pause, within } from "./waiting.js";
import {
  type Call,
  calls,
  type Failure,
  type Granted,
  HOLD_MS,
  isUnknown,
  type Rejection,
  type Reply,
  type RunId,
  type Started,
  toError,
} from "./wire.js";

/** How long a caller, or the exit of the process, waits for the end of the session. */
const END_WAIT_MAX_MS = 1000;

/** One call of `once` at a server, from its plan to the end of the session that it has for itself. */
export class JobRun implements Issuer {
  readonly settings: Settings;
  /** Resolves when it needs no more requests. */
  readonly ended: Promise<void>;
  readonly #backend: RemoteBackend;
  readonly #claim: Claim;
  readonly #signal: OwnSignal;
  #job: Job;
  #markEnded = () => {};
  #opener: SessionOpener | undefined;
  /** The start that has begun a run, or may have. It needs a finish. */
  #pending: RunId | undefined;
  #failure: Failure | undefined;
  #cancelLimit: Cancel | undefined;
  #holdMs = 0;

  constructor(backend: RemoteBackend, claim: Claim, job: Job, signal: OwnSignal) {
    this.settings = backend.settings;
    this.ended = new Promise((resolve) => (this.#markEnded = resolve));
    this.#backend = backend;
    this.#claim = claim;
    this.#job = job;
    this.#signal = signal;
  }

  /** Throws `LockHeldError` for a skipped start. Returns nothing if a lock with a delay must replace the job. */
  async begin(nesting: Nesting): Promise<Holding | undefined> {
    let holding: Holding | undefined;
    this.#limitAfter(0);
    try {
      const plan = await this.#send(calls.planJob(this.#serverName, this.#job));
      if (plan.kind === "rejected") throw this.#explain(plan.rejection);
      if (plan.body.warning) this.#warnWithoutPrefix(plan.body.warning);
      if (plan.body.needs_time_zone) this.#useLocalZone();
      this.#holdMs = Math.min(plan.body.hold * 1000, HOLD_MS);
      this.#opener = new SessionOpener(this.#backend.servers, this.#sessionSettings(plan.body.ttl * 1000));
      holding = await this.#start(this.#opener, nesting);
      return holding;
    } finally {
      this.#cancelLimit?.();
      if (!holding) {
        const ended = this.#end();
        await within(Infinity, ended, this.#signal).catch(() => within(CLEANUP_MAX_MS, ended));
      }
    }
  }

  check(): void {
    this.#session.check();
  }

  async release(holding: Holding): Promise<Rejection | undefined> {
    const rejection = await this.#session.dismiss(holding, () => this.#finish(holding));
    await this.#end();
    return rejection;
  }

  async handOver(holding: Holding, ttlMs: number): Promise<Reply<Granted> | undefined> {
    const reply = await this.#session.handOver(holding, ttlMs);
    // A finish would free the lock under its next holder.
    if (reply?.kind !== "rejected") this.#pending = undefined;
    return reply;
  }

  /** Stops renewing. A later finish is still sent. */
  abandon(): void {
    if (this.#pending) this.#opener?.session?.abandon();
  }

  get #session(): Session {
    return this.#opener?.session as Session;
  }

  get #serverName(): string {
    return this.settings.prefix.add(this.#claim.names[0]);
  }

  #warnWithoutPrefix(message: string): void {
    this.settings.warn(this.settings.prefix.removeFromMessage(message, this.#claim.names));
  }

  #useLocalZone(): void {
    const timeZone = zoneName();
    demand(timeZone, 'the time zone of this machine has no known name: give one, as in { timeZone: "Europe/Berlin" }');
    this.#job = { ...this.#job, timeZone };
  }

  /** A start has no `lock_delay`. The work gets the same time to stop if its loss is reported that much earlier. */
  #sessionSettings(plannedTtlMs: number): Settings {
    const { lockDelay = this.settings.lockDelay } = this.#claim;
    const grace = this.settings.grace + lockDelay;
    const sessionTtl = Math.max(this.#job.sessionTtl ?? plannedTtlMs, lockDelay > 0 ? 2 * grace : 0);
    return { ...this.settings, grace, sessionTtl };
  }

  async #start(opener: SessionOpener, nesting: Nesting): Promise<Holding | undefined> {
    const signal = this.#signal;
    let continuation: string | undefined;
    for (let round = 0; ; round++) {
      const session = await opener
        .open({ signal, isCampaign: false })
        .catch((error) => this.#allowSessionOfClient(error));
      if (!session) return undefined;
      session.isReserved = true;
      const number = session.nextNumber();
      const id = {
        name: this.#serverName,
        session: session.opened.session,
        request_id: toRequestId(number),
      };
      const reply = await this.#sendStart(id, nesting, continuation);
      let pauseMs = backoffMs(round);
      if (reply.kind === "rejected") {
        const { rejection } = reply;
        session.noteRejection(rejection);
        if (!["session_ended", "request_finished", "lost"].includes(rejection.code)) throw this.#explain(rejection);
      } else if (reply.body.grant) {
        this.#pending = id;
        await session.awaitValidity(signal);
        const holding = session.admit(number, reply.body.grant, this.#claim, { id, issuer: this });
        if (holding && reply.body.scheduled_at) holding.scheduledAt = Date.parse(reply.body.scheduled_at);
        if (holding) return holding;
      } else {
        if (typeof reply.body.retry_after !== "number") throw toError({ status: 409, code: "held" });
        continuation = reply.body.continuation;
        pauseMs = reply.body.retry_after * 1000;
        // An outage can begin at the end of one hold, and the first response after it takes another.
        this.#limitAfter(pauseMs + 2 * this.#holdMs);
      }
      await within(Infinity, this.#undo(), signal);
      session.comparisons.close(number);
      await pause(pauseMs, signal);
    }
  }

  async #sendStart(id: RunId, { outers }: Nesting, continuation: string | undefined): Promise<Reply<Started>> {
    const { note = this.settings.note, ownerPrefix } = this.#claim;
    const under = outers.findLast((outer) => outer.isValid)?.lease;
    const { schedule, timeZone, overdueAfter, startWait = Infinity } = this.#job;
    const fields = {
      owner: `${ownerPrefix}1`,
      host: hostname(),
      note,
      under,
      continuation,
      hold: this.#holdMs / 1000,
      wait: startWait < Infinity ? Math.ceil(startWait) / 1000 : undefined,
      overdue_after: overdueAfter && overdueAfter / 1000,
      utc_offsets: schedule && !timeZone ? utcOffsets() : undefined,
    };
    // It outlasts a move. Otherwise the late keep-alives of a slow server could end each attempt before its response.
    const longPoll = continuation ? { holdMs: this.#holdMs, onMove() {} } : {};
    const reply = await this.#send({ ...calls.startJob(id, this.#job, fields), ...longPoll }, id);
    if (reply.kind === "done" && reply.body.warning) this.#warnWithoutPrefix(reply.body.warning);
    return reply;
  }

  /** Repeats a request until Tenure replies. A start stays pending if the outcome of any attempt is unknown. */
  async #send<T>(call: Call<T>, start?: RunId): Promise<Reply<T>> {
    const signal = this.#signal;
    const { servers } = this.#backend;
    for (let failures = 0; ; failures++) {
      signal.throwIfAborted();
      const before = this.#pending;
      this.#pending = start;
      const outcome = await this.#backend.attempt(call, signal);
      if (!isUnknown(outcome)) this.#pending = before;
      this.#failure = outcome.kind === "failed" ? outcome : undefined;
      if (outcome.kind !== "failed") return outcome;
      const explain = explainWrongSettings(servers, this.settings, outcome, failures);
      if (explain) throw explain();
      await pause(retryDelayMs(outcome, failures), signal);
    }
  }

  #explain(rejection: Rejection): Error {
    if (rejection.status === 400) return new TypeError(rejection.detail);
    return toError(this.settings.prefix.removeFromRejection(rejection, this.#claim.names));
  }

  /** Throws unless a limit has refused the session, and a lock in that of the client does the same as the job. */
  #allowSessionOfClient(error: unknown): undefined {
    const { every, startWait = Infinity, ...options } = this.#job;
    // With a lock delay, the server would not take that lock for a run, and would grant it between two runs.
    const { lockDelay = this.settings.lockDelay } = this.#claim;
    const isOnlyInterval = every && startWait === Infinity && !lockDelay && !Object.values(options).some(Boolean);
    if (!(isOnlyInterval && error instanceof RequestError && error.code === "limit")) throw error;
  }

  #limitAfter(pauseMs: number): void {
    this.#cancelLimit?.();
    this.#cancelLimit = after(pauseMs + this.settings.connectTimeout, () => this.#signal.abort(this.#explainTimeout()));
  }

  #explainTimeout(): Error {
    const failure = this.#failure ?? this.#opener?.failure;
    if (failure?.rejection) return toError(failure.rejection);
    const cause = failure?.error ?? this.#backend.servers.causeOfTimeout;
    return this.#pending
      ? new OutcomeUnknownError(
          "unknown",
          `no server has confirmed the start of the job, so this call has not run it; try again later: ${cause.message}`,
          { cause },
        )
      : new UnavailableError(
          "unavailable",
          `no Tenure server is available; check url (TENURE_URL), or try again later: ${cause.message}`,
          { cause },
        );
  }

  async #finish({ name, target, runEnd }: Holding): Promise<Reply<unknown> | undefined> {
    if (!this.#pending || !runEnd) return undefined;
    const reply = await this.#session.deliver(calls.finishJob(this.#pending, runEnd));
    if (reply?.kind !== "done" || !reply.body.recorded) {
      this.settings.warn(
        `the run of the job ${name} may not be recorded as ${runEnd.outcome}, because no server has confirmed that: check with "tenure jobs"`,
      );
    }
    // The rejection of a renewal tells how the lock was lost.
    const last =
      reply?.kind === "done" && !reply.body.recorded ? await this.#session.deliver(calls.renew(target)) : reply;
    this.#pending = undefined;
    return last;
  }

  async #undo(): Promise<void> {
    const id = this.#pending;
    if (!id) return;
    const reply = await this.#session.deliver(calls.finishJob(id, { outcome: "not_begun" }));
    this.#pending = undefined;
    if (reply?.kind === "done" && reply.body.recorded) return;
    this.settings.warn(
      `an interrupted start of the job ${this.#claim.names[0]} may count as a run, although its work has not begun: to run it anyway, pass rerun: true`,
    );
  }

  /** Goes on in the background if the server is slow. */
  async #end(): Promise<void> {
    const end = async () => {
      await this.#opener?.running;
      await this.#undo();
      await this.#opener?.session?.end(this.settings.connectTimeout);
      this.#markEnded();
    };
    await inForeground(within(END_WAIT_MAX_MS, end()));
  }
}
