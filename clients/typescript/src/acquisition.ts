import type { Claim } from "./arguments.js";
import { isAwaitedBy } from "./blocks.js";
import { backoffMs, now } from "./clock.js";
import { type Holder, OutcomeUnknownError, UnavailableError } from "./errors.js";
import type { Holding, Nesting } from "./holding.js";
import type { RemoteBackend } from "./remote.js";
import { LockRequest } from "./request.js";
import type { Session } from "./session.js";
import type { Cancel, OwnSignal } from "./signals.js";
import { after, CLEANUP_MAX_MS, pause, within } from "./waiting.js";
import { type Granted, isTooOld, type Rejection, type Reply, toError } from "./wire.js";

/** After the end of a wait: for what is in flight. */
const ALLOWANCE_MS = 1000;
/** After the end of a wait: when the client asks the server, if that has not ended the wait. */
const OVERDUE_MS = 250;
/** By how much the server may end a wait early. */
const WAIT_TOLERANCE_MS = 20;
/** How long a cycle must last to be a deadlock, if the outer block may not be waiting for this call. */
const UNCERTAIN_DEADLOCK_MS = 5000;
const TIME_IS_OVER = Symbol("the time of the call is over");

/** One call that acquires locks at a server. It can need several requests, and several sessions. */
export class Acquisition {
  readonly #backend: RemoteBackend;
  readonly #claim: Claim;
  readonly #nesting: Nesting;
  readonly #signal: OwnSignal;
  readonly #waitUntil: number;
  #request: LockRequest | undefined;
  /** Set once it has been in the queue. */
  #holders: Holder[] | undefined;
  #cycleSeenAt: number | undefined;
  #cancelTimer: Cancel | undefined;

  constructor(backend: RemoteBackend, claim: Claim, nesting: Nesting, signal: OwnSignal) {
    const { note = backend.settings.note, lockDelay = backend.settings.lockDelay } = claim;
    this.#backend = backend;
    this.#claim = { ...claim, note, lockDelay };
    this.#nesting = nesting;
    this.#signal = signal;
    this.#waitUntil = now() + claim.wait;
  }

  async run(): Promise<Holding> {
    const signal = this.#signal;
    const { wait, ownerPrefix } = this.#claim;
    this.#limit(wait > 0 ? wait + ALLOWANCE_MS : this.#backend.settings.connectTimeout);
    try {
      for (let round = 0; ; round++) {
        const session = await this.#backend.opener.open({ signal, isCampaign: ownerPrefix === "candidate-" });
        signal.throwIfAborted();
        const holding = await this.#tryIn(session);
        if (holding) return holding;
        if (round > 0) await pause(backoffMs(round), signal);
      }
    } catch (error) {
      throw error === TIME_IS_OVER ? this.#explainTimeout() : error;
    } finally {
      this.#cancelTimer?.();
    }
  }

  #limit(limitMs: number): void {
    const startedAt = now();
    this.#cancelTimer = after(limitMs, () => {
      const isBehindOthers = this.#request?.isUnsent && this.#isServedSince(startedAt);
      if (this.#claim.wait === 0 && isBehindOthers) this.#limit(limitMs);
      else this.#signal.abort(TIME_IS_OVER);
    });
  }

  /** One request, until it has ended. Returns nothing if another is needed. */
  async #tryIn(session: Session): Promise<Holding | undefined> {
    const outer = this.#nesting.outers.findLast((outer) => outer.isValid);
    const request = new LockRequest(
      session.nextNumber(),
      this.#claim,
      session.settings.prefix,
      this.#waitUntil,
      outer?.lease,
    );
    let reply: Reply<Granted> | undefined;
    let holding: Holding | undefined;
    this.#request = request;
    session.register(request);
    try {
      reply = await this.#awaitResult(session, request);
      if (reply?.kind === "done") {
        while (!session.check() && !session.ending) await request.news.take(Infinity, this.#signal);
        holding = session.admit(request.number, reply.body, this.#claim);
      } else if (reply) {
        session.noteRejection(reply.rejection);
        this.#throwIfFinal(reply.rejection, outer);
      }
      return holding;
    } finally {
      session.unregister(request);
      if (!holding && request.needsCancellation) await this.#cancel(session, request, reply);
      else if (!holding) session.comparisons.close(request.number);
    }
  }

  /** Only a caller that gives up, or whose server is too old, waits for it. Otherwise the server ends the wait by itself. */
  async #cancel(session: Session, { number, names }: LockRequest, reply: Reply<Granted> | undefined): Promise<void> {
    const { aborted, reason } = this.#signal;
    const cancelled = session.cancel(number, names);
    if ((aborted && reason !== TIME_IS_OVER) || isTooOld(reply)) await within(CLEANUP_MAX_MS, cancelled);
  }

  /** Returns nothing if the session has ended, and `waiting` only after the end of the caller's wait. */
  async #awaitResult(session: Session, request: LockRequest): Promise<Reply<Granted> | undefined> {
    const signal = this.#signal;
    while (!session.ending) {
      session.dispatcher.submit(request);
      const reply = await request.replies.take(Infinity, signal);
      if (typeof reply !== "object") return undefined;
      if (reply.kind === "done" || reply.rejection.code !== "waiting") return reply;
      this.#holders = reply.rejection.holders ?? this.#holders ?? [];
      if (this.#leftMs <= 0) return reply;
      request.isWaiting = true;
      const news = await request.news.take(this.#leftMs + WAIT_TOLERANCE_MS, signal);
      request.isWaiting = false;
      if (typeof news === "object") return news;
    }
    return undefined;
  }

  get #leftMs(): number {
    return this.#waitUntil + OVERDUE_MS - now();
  }

  #throwIfFinal(rejection: Rejection, outer: Holding | undefined): void {
    const hasTimeLeft = now() < this.#waitUntil - WAIT_TOLERANCE_MS;
    switch (rejection.code) {
      case "session_ended":
      case "lost":
        return;
      case "waiting":
      case "timed_out":
      case "request_finished":
        if (rejection.holders?.length) this.#holders = rejection.holders;
        // Without a wait, the request was granted and lost, or its number has come too late: the lock may be free.
        if (hasTimeLeft || (this.#claim.wait === 0 && rejection.code === "request_finished")) return;
        throw this.#heldError();
      case "deadlock": {
        this.#cycleSeenAt ??= now();
        const isCertain = this.#nesting.isExplicit || !outer || isAwaitedBy(outer);
        if (!isCertain && hasTimeLeft && now() < this.#cycleSeenAt + UNCERTAIN_DEADLOCK_MS) return;
      }
    }
    throw toError(this.#backend.settings.prefix.removeFromRejection(rejection, this.#claim.names));
  }

  #explainTimeout(): Error {
    if (this.#holders && this.#isServedSince(this.#waitUntil + OVERDUE_MS)) return this.#heldError();
    const failure = this.#request?.failure ?? this.#backend.opener.failure;
    if (failure?.rejection) return toError(failure.rejection);
    const cause = failure?.error ?? this.#backend.servers.causeOfTimeout;
    return this.#request?.needsCancellation
      ? new OutcomeUnknownError(
          "unknown",
          `no server has confirmed the request for the lock, so the client cancels it; try again later: ${cause.message}`,
          { cause },
        )
      : new UnavailableError(
          "unavailable",
          `no Tenure server is available; check url (TENURE_URL), or try again later: ${cause.message}`,
          { cause },
        );
  }

  #isServedSince(time: number): boolean {
    const { outage, repliedAt = -Infinity } = this.#backend.servers;
    const failure = this.#request?.failure;
    return !outage && (!failure || failure.isSlow === true) && repliedAt > time;
  }

  #heldError(): Error {
    const { names, wait } = this.#claim;
    const note = this.#holders?.[0]?.note;
    const detail = `the lock ${names.join(", ")} is still held${note ? ` by ${note}` : ""} after ${wait} ms`;
    return toError({ status: 409, code: "timed_out", detail, holders: this.#holders });
  }
}
