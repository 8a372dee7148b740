import { Acquisition } from "./acquisition.js";
import { type Claim, dueAfterMs, type Job } from "./arguments.js";
import type { Backend } from "./backend.js";
import { backoffMs } from "./clock.js";
import { LockLostError, OutcomeUnknownError, UnavailableError } from "./errors.js";
import type { Holding, Nesting } from "./holding.js";
import { JobRun } from "./job-run.js";
import { SessionOpener } from "./opener.js";
import { Pool } from "./pool.js";
import { toRequestId } from "./request.js";
import { retryDelayMs, Servers } from "./servers.js";
import type { Session } from "./session.js";
import type { Settings } from "./settings.js";
import type { OwnSignal, Signal } from "./signals.js";
import { after, CLEANUP_MAX_MS, pause, within } from "./waiting.js";
import { type Call, calls, type Outcome, type Reply, toError, type View } from "./wire.js";

/** The locks of real servers. */
export class RemoteBackend implements Backend {
  readonly settings: Settings;
  readonly servers: Servers;
  readonly opener: SessionOpener;
  readonly #pool = new Pool();
  readonly #runs = new Set<JobRun>();

  constructor(settings: Settings) {
    this.settings = settings;
    this.servers = new Servers(settings.access, settings.warn);
    this.opener = new SessionOpener(this.servers, settings);
  }

  acquire(claim: Claim, nesting: Nesting, signal: OwnSignal): Promise<Holding> {
    if (claim.job) return this.#startJob(claim, claim.job, nesting, signal);
    return new Acquisition(this, claim, nesting, signal).run();
  }

  resume(claim: Claim, lease: string, signal: OwnSignal): Promise<Holding> {
    const [name] = claim.names;
    const giveUp = (cause: Error) =>
      new OutcomeUnknownError(
        "unknown",
        `no server has confirmed resume() of the lock ${name}; treat the lock as lost: ${cause.message}`,
        { cause },
      );
    return this.#limit(signal, giveUp, async () => {
      for (let round = 0; ; round++) {
        const session = await this.opener.open({ signal, isCampaign: false });
        const holding = await this.#resumeIn(session, claim, lease, signal);
        if (holding) return holding;
        await pause(backoffMs(round), signal);
      }
    });
  }

  async view(name: string, signal: OwnSignal): Promise<View> {
    const giveUp = (cause: Error) =>
      new UnavailableError(
        "unavailable",
        `no Tenure server is available; check url (TENURE_URL), or try again later: ${cause.message}`,
        { cause },
      );
    const call = calls.view(this.settings.prefix.add(name));
    const reply = await this.#limit(signal, giveUp, () => this.#repeat(call, signal));
    if (reply.kind === "rejected") throw toError(reply.rejection);
    return reply.body;
  }

  async waitForChange(name: string, cursor: string, signal: OwnSignal): Promise<void> {
    const outcome = await this.servers.send(calls.changes(this.settings.prefix.add(name), cursor), signal);
    // The next view reports a lasting error. The short pause bounds the requests for a busy prefix.
    await pause(outcome.kind === "done" ? 20 : 1000, signal);
  }

  async end(limitMs: number): Promise<void> {
    const end = async () => {
      if (this.opener.running) await this.opener.running;
      await this.opener.session?.end(limitMs);
      await Promise.all([...this.#runs].map(({ ended }) => ended));
      this.servers.disconnect();
    };
    await within(limitMs, end());
    for (const run of this.#runs) run.abandon();
  }

  abandon(): void {
    this.opener.session?.abandon();
    for (const run of this.#runs) run.abandon();
    void this.opener.running?.then(() => this.opener.session?.endIfUnused());
    this.servers.disconnect();
  }

  /** One attempt. Unless it is held back, it needs room in the pool. Rejects with the reason of the signal. */
  async attempt<T>(call: Call<T>, signal: Signal): Promise<Outcome<T>> {
    const send = async () => (signal.aborted ? undefined : this.servers.send(call, signal));
    const outcome = await within(Infinity, call.holdMs ? send() : this.#pool.run("acquire", send), signal);
    if (!outcome) throw signal.reason;
    return outcome;
  }

  async #startJob(claim: Claim, job: Job, nesting: Nesting, signal: OwnSignal): Promise<Holding> {
    const run = new JobRun(this, claim, job, signal);
    this.#runs.add(run);
    void run.ended.then(() => this.#runs.delete(run));
    const holding = await run.begin(nesting);
    if (holding) return holding;
    signal.throwIfAborted();
    return await new Acquisition(this, { ...claim, atLeast: dueAfterMs(job) }, nesting, signal).run();
  }

  /** Returns nothing if the session had ended, which does not use up the handle. */
  async #resumeIn(session: Session, claim: Claim, lease: string, signal: Signal): Promise<Holding | undefined> {
    const [name] = claim.names;
    const number = session.nextNumber();
    try {
      const body = { lease, session: session.opened.session, request_id: toRequestId(number) };
      const reply = await this.#repeat(calls.handOver(this.settings.prefix.add(name), body), signal);
      if (reply.kind === "rejected") {
        session.noteRejection(reply.rejection);
        if (reply.rejection.code === "session_ended") return undefined;
        throw reply.rejection.status === 410 ? new LockLostError(name, reply.rejection) : toError(reply.rejection);
      }
      await session.awaitValidity(signal);
      const holding = session.admit(number, reply.body, claim);
      if (!holding) throw new LockLostError(name, session.ending);
      return holding;
    } catch (error) {
      await within(CLEANUP_MAX_MS, session.cancel(number, claim.names));
      throw error;
    }
  }

  async #limit<T>(signal: OwnSignal, giveUp: (cause: Error) => Error, work: () => Promise<T>): Promise<T> {
    const expire = () => signal.abort(giveUp(this.servers.causeOfTimeout));
    const cancel = after(this.settings.connectTimeout, expire);
    try {
      return await work();
    } finally {
      cancel();
    }
  }

  async #repeat<T>(call: Call<T>, signal: Signal): Promise<Reply<T>> {
    for (let failures = 0; ; failures++) {
      const outcome = await this.attempt(call, signal);
      if (outcome.kind !== "failed") return outcome;
      await pause(retryDelayMs(outcome, failures), signal);
    }
  }
}
