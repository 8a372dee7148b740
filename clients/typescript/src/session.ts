import { randomUUID } from "node:crypto";
import type { Claim } from "./arguments.js";
import { backoffMs, now } from "./clock.js";
import { Comparisons } from "./comparisons.js";
import { Dispatcher } from "./dispatcher.js";
import type { Problem } from "./errors.js";
import { Holding, type Issuer } from "./holding.js";
import { KeepAlives, type Renewal, TICK_MAX_MS } from "./keep-alives.js";
import { NewsReader } from "./news.js";
import { NoticeRouter } from "./notices.js";
import { Outbox } from "./outbox.js";
import { Pool, type RequestKind } from "./pool.js";
import { type LockRequest, toRequestId } from "./request.js";
import { retryDelayMs, type Servers } from "./servers.js";
import type { Settings } from "./settings.js";
import type { Cancel, Signal } from "./signals.js";
import { receiveReports, ThreadTask } from "./thread.js";
import { after, detach, hasForegroundWork, inForeground, pause, within } from "./waiting.js";
import {
  type Call,
  type Cancellation,
  calls,
  type Granted,
  isTooOld,
  isUnknown,
  type Notices,
  type Opened,
  type Outcome,
  type Rejected,
  type Rejection,
  type Released,
  type Reply,
  type RunEnd,
  type RunId,
  type Target,
  toCause,
} from "./wire.js";

/** How late the event loop may be before the thread acts for it. */
const THREAD_DELAY_MAX_MS = 500;
const UNUSED_END_MAX_MS = 1000;
/** A session without grants and requests ends after so many ticks, because its client may never be closed. */
const UNUSED_TICKS_MAX = 60;
/** In Bun and Deno, an open request can keep the process alive. */
const CAN_UNREF_REQUESTS = !process.versions.bun && !process.versions.deno;

const openSessions = new Set<Session>();

/** Grants stay: other listeners, timers without a reference and child processes can still work under them. */
function endUnusedSessions(): void {
  for (const session of openSessions) void inForeground(session.endIfUnused());
}

/** A session at the server: its validity, and the grants and requests that depend on it. */
export class Session implements Issuer {
  readonly servers: Servers;
  readonly settings: Settings;
  readonly opened: Opened;
  /** By their owners. */
  readonly requests = new Map<string, LockRequest>();
  readonly pool = new Pool();
  readonly dispatcher = new Dispatcher(this);
  readonly news: NewsReader;
  readonly comparisons: Comparisons;
  /** Why this client no longer renews it. */
  ending: Problem | undefined;
  /** Whether it belongs to the run of a job, which ends it. */
  isReserved = false;
  readonly #holdings = new Map<Holding, { number: number; release: ThreadTask | undefined }>();
  readonly #notices = new NoticeRouter();
  readonly #releases = new Outbox<Target | Cancellation, Outcome<Released>>(this.pool, "release", {
    countLocks: (entry) => ("names" in entry ? entry.names.length : 1),
    send: (entries) => this.#sendReleases(entries),
  });
  readonly #keepAlives: KeepAlives;
  readonly #thread: ThreadTask | undefined;
  #isAbandoned = false;
  #validUntil = 0;
  /** Whether a check has failed since the last renewal. That can be later than the thread has received the next. */
  #wasInvalid = false;
  /** Why keep-alives have failed since the last success. */
  #failure: Error | undefined;
  #unusedTicks = 0;
  #cancelTick: Cancel | undefined;

  constructor(servers: Servers, settings: Settings, opened: Opened, sentAt: number) {
    this.servers = servers;
    this.settings = settings;
    this.opened = opened;
    this.news = new NewsReader(this);
    this.comparisons = new Comparisons(this);
    if (settings.renewInThread)
      this.#thread = new ThreadTask(settings.warn, (renewal) => this.#applyRenewal(renewal, this.#thread));
    this.#keepAlives = new KeepAlives(servers, opened, {
      onRenewal: (renewal) => this.#applyRenewal(renewal),
      onScheduled: (dueAt) =>
        this.#thread?.assign({ startAt: dueAt + this.#threadDelayMs, opened, access: servers.transferable }),
      // A socket that is connecting keeps the process alive, so the attempts of an idle client must not overlap for ever.
      isUrgent: () => this.check() || this.requests.size > 0,
    });
    if (openSessions.add(this).size === 1) process.on("beforeExit", endUnusedSessions);
    this.#extend(sentAt, opened.valid_for);
    this.#keepAlives.schedule(sentAt + (opened.ttl * 1000) / 3);
    this.#tick();
  }

  /** Reads the clock, and returns whether the session is valid. If not, its grants are lost. */
  check(): boolean {
    // While reports are being received, a later one may still extend the validity.
    return receiveReports() ? this.#checkAt(now()) : !this.ending;
  }

  /** Also resolves if the session has ended. After an outage, a grant can arrive before the first renewal. */
  async awaitValidity(signal: Signal): Promise<void> {
    for (let round = 0; !this.check() && !this.ending; round++) await pause(backoffMs(round), signal);
  }

  /** The request is open until `cancel`, `dismiss` or its caller closes it. */
  nextNumber(): number {
    this.#unusedTicks = 0;
    return this.comparisons.open();
  }

  register(request: LockRequest): void {
    this.requests.set(request.owner, request);
    this.comparisons.update(request.number, request);
    if (!this.ending) this.news.start();
  }

  unregister(request: LockRequest): void {
    request.isUnsent = false;
    this.requests.delete(request.owner);
    this.dispatcher.withdraw(request);
  }

  /** Makes all waiting requests ask the server again. */
  wakeRequests(): void {
    for (const request of this.requests.values()) request.news.put("changed");
  }

  /** Their callers then cancel them. Grants stay, because the keep-alives also report losses. */
  rejectRequestsIfTooOld(reply: Rejected): void {
    if (isTooOld(reply)) for (const request of this.requests.values()) request.news.put(reply);
  }

  /** Returns nothing for a grant that is over when it arrives. */
  admit(number: number, granted: Granted, claim: Claim, run?: { id: RunId; issuer: Issuer }): Holding | undefined {
    if (!this.check() || this.#notices.isLost(granted)) return undefined;
    const holding = new Holding(granted, claim, run?.issuer ?? this);
    let release: ThreadTask | undefined;
    if (this.#thread && holding.releaseAt < Infinity) {
      release = new ThreadTask(this.settings.warn);
      release.assign({
        startAt: holding.releaseAt + this.#threadDelayMs,
        target: holding.target,
        run: run?.id,
        sessionTask: this.#thread.id,
      });
    }
    this.#holdings.set(holding, { number, release });
    this.comparisons.update(number, holding);
    this.servers.grants++;
    this.#notices.subscribe(holding);
    this.news.start();
    return holding;
  }

  applyNotices(notices: Notices): void {
    this.#notices.publish(notices);
  }

  noteRejection(rejection: Rejection, receivedAt = now()): void {
    if (rejection.code !== "session_ended" || this.ending) return;
    this.#reportIfForgotten(rejection, receivedAt);
    this.#stop({ ...rejection, reason: rejection.code });
    if (rejection.reason === "unknown") this.servers.noteUnknownSession();
  }

  async release(holding: Holding): Promise<Rejection | undefined> {
    const { target, runEnd } = holding;
    if (runEnd && runEnd.outcome !== "finished") await this.#reportInNote(holding, runEnd);
    // By lease, because the server then reports a loss. It may also still have a grant that counts as lost here.
    return await this.dismiss(holding, () => this.#deliverRelease(target));
  }

  /** Repeats a request that frees a lock, until the server replies or the session has ended. */
  deliver<T>(call: Call<T>, onOutcome?: (outcome: Outcome<T>) => void): Promise<Reply<T> | undefined> {
    const giveUpAt = now() + this.settings.connectTimeout;
    return this.#repeat("release", call, () => !this.ending || (this.#isAbandoned && now() < giveUpAt), onOutcome);
  }

  /** Forgets a grant, which `free` ends at the server. */
  async dismiss(holding: Holding, free: () => Promise<Reply<unknown> | undefined>): Promise<Rejection | undefined> {
    const held = this.#holdings.get(holding);
    if (this.#holdings.delete(holding)) this.servers.grants--;
    this.#notices.unsubscribe(holding);
    const reply = await free();
    held?.release?.withdraw();
    if (held) this.comparisons.close(held.number);
    if (reply?.kind === "rejected") this.#reportIfForgotten(reply.rejection, now());
    if (this.#isAbandoned) this.servers.disconnect();
    return reply?.kind === "rejected" && this.ending?.reason !== "closed" ? reply.rejection : undefined;
  }

  async cancel(number: number, shortNames: string[]): Promise<void> {
    const names = shortNames.map((name) => this.settings.prefix.add(name));
    this.comparisons.update(number, undefined);
    const reply = await this.#deliverCancellation({ request_id: toRequestId(number), names });
    this.comparisons.close(number);
    if (reply?.kind === "rejected") this.#reportIfForgotten(reply.rejection, now());
  }

  handOver({ name, lease }: Holding, ttlMs: number): Promise<Reply<Granted> | undefined> {
    const { prefix, connectTimeout } = this.settings;
    const call = calls.handOver(prefix.add(name), { lease, ttl: ttlMs / 1000, request_id: randomUUID() });
    return this.#repeatFor(connectTimeout, call);
  }

  /** Ends the session at the server. After the limit, that is left to the TTL. */
  async end(limitMs: number): Promise<void> {
    if (this.ending) return;
    this.#stop({ reason: "closed" });
    await this.#repeatFor(limitMs, calls.end(this.opened));
    if (![...openSessions].some(({ servers }) => servers === this.servers)) this.servers.disconnect();
  }

  async endIfUnused(): Promise<void> {
    if (this.#isUnused) await this.end(UNUSED_END_MAX_MS);
  }

  /** Stops renewing, and leaves the grants to their release or the TTL. */
  abandon(): void {
    if (this.ending) return;
    this.#isAbandoned = true;
    this.#stop({ reason: "closed" });
  }

  get isIdle(): boolean {
    return this.#holdings.size === 0 && this.requests.size === 0;
  }

  get #isUnused(): boolean {
    return !this.isReserved && this.isIdle;
  }

  get #threadDelayMs(): number {
    return Math.min(THREAD_DELAY_MAX_MS, (this.opened.ttl * 1000) / 16);
  }

  /** Only the first attempt shares a request, so that a release that fails delays no other again. */
  async #deliverRelease(target: Target): Promise<Reply<Released> | undefined> {
    const first = await this.#releases.send(target);
    if (first?.kind === "rejected" && isTooOld(first)) {
      // The keep-alives would hold the lock for ever. A loss matters more to the caller than the server's age.
      const last = await this.deliver(calls.release(target));
      return last?.kind === "rejected" ? last : first;
    }
    let isUncertain = first !== undefined && isUnknown(first);
    const reply =
      (first && (await replyOrPause(first, 0))) ??
      (await this.deliver(calls.release(target), (outcome) => (isUncertain ||= isUnknown(outcome))));
    // The server may have forgotten a lease that an earlier attempt has released.
    const isForgotten = reply?.kind === "rejected" && reply.rejection.reason === "unknown";
    return isUncertain && isForgotten ? undefined : reply;
  }

  async #deliverCancellation(cancellation: Cancellation): Promise<Reply<Released> | undefined> {
    let outcome: Outcome<Released> | undefined;
    // Hundreds of single writes at one server would keep another from writing the lock.
    do outcome = await this.#releases.send(cancellation);
    while (outcome?.kind === "failed" && outcome.isSlow);
    return (
      (outcome && !isTooOld(outcome) ? await replyOrPause(outcome, 0) : undefined) ??
      (await this.#repeat("cancel", this.#releaseCall(cancellation), () => !this.ending))
    );
  }

  #releaseCall(entry: Target | Cancellation): Call<Released> {
    return calls.release("lease" in entry ? entry : { session: this.opened.session, ...entry });
  }

  /** Returns no outcomes if it leaves the entries to requests of their own. */
  async #sendReleases(entries: (Target | Cancellation)[]): Promise<Outcome<Released>[]> {
    if (this.ending) return [];
    if (entries[0] && entries.length === 1) return [await this.servers.send(this.#releaseCall(entries[0]))];
    return await this.servers.sendShared(calls.releaseMany(this.opened, entries));
  }

  /** If a lock with a delay replaces a job, the server takes a release alone for a success. */
  async #reportInNote(
    { name, target, note = this.settings.note }: Holding,
    { outcome, detail = "not begun" }: RunEnd,
  ): Promise<void> {
    const mark = outcome === "failed" ? outcome : `stopped, ${detail}`;
    const reply = await this.deliver(calls.renew(target, `${mark}: ${note}`));
    if (reply?.kind !== "done")
      this.settings.warn(
        `the run of the job ${name} may not be recorded as ${outcome}, because no server has confirmed that: check with "tenure jobs"`,
      );
  }

  #reportIfForgotten({ code, reason }: Rejection, receivedAt: number): void {
    const wasValid = !this.ending && receivedAt < this.#validUntil;
    if (code === "session_ended" && reason === "unknown" && wasValid) this.comparisons.sendLast();
  }

  #stop(ending: Problem): void {
    if (this.ending) return;
    this.ending = ending;
    openSessions.delete(this);
    if (openSessions.size === 0) process.off("beforeExit", endUnusedSessions);
    this.#cancelTick?.();
    this.#keepAlives.stop();
    this.#thread?.withdraw();
    this.comparisons.stop();
    this.news.stop();
    for (const holding of this.#holdings.keys()) holding.lose(ending);
    this.wakeRequests();
    for (const request of this.requests.values()) request.replies.put("changed");
  }

  #tick(): void {
    const isValid = this.check();
    this.#unusedTicks = this.#isUnused ? this.#unusedTicks + 1 : 0;
    if (this.#unusedTicks > UNUSED_TICKS_MAX) void this.endIfUnused();
    if (this.ending) return;
    if (hasForegroundWork() || (isValid && CAN_UNREF_REQUESTS)) this.news.start();
    else this.news.stop();
    this.#cancelTick?.();
    this.#cancelTick = after(Math.min(isValid ? this.#validUntil - now() : Infinity, TICK_MAX_MS), () => this.#tick());
  }

  #checkAt(time: number): boolean {
    if (this.ending) return false;
    if (time < this.#validUntil) return true;
    this.#wasInvalid = true;
    const cause =
      this.#failure ??
      this.servers.outage ??
      new Error("no keep-alive has succeeded; the process may have been paused or blocked");
    for (const holding of this.#holdings.keys()) holding.lose({ reason: "unreachable" }, cause);
    return false;
  }

  #applyRenewal({ outcome, sentAt, receivedAt }: Renewal, thread?: ThreadTask): void {
    receiveReports();
    if (outcome.kind === "failed") {
      this.#failure = outcome.error;
    } else if (outcome.kind === "rejected") {
      this.#failure = toCause(outcome.rejection);
      this.noteRejection(outcome.rejection, receivedAt);
    } else {
      this.applyNotices(outcome.body);
      // Before the validity grows: what has expired in the meantime stays lost.
      this.#checkAt(receivedAt);
      this.#failure = undefined;
      this.#extend(sentAt, outcome.body.valid_for);
      if (outcome.body.compare) this.#compare(thread);
      if (!this.#wasInvalid) return;
      this.#wasInvalid = false;
      this.wakeRequests();
      detach(() => this.#tick());
    }
  }

  /** The sender of the keep-alive also sends the comparison. */
  #compare(thread: ThreadTask | undefined): void {
    if (this.ending) return;
    if (thread) this.comparisons.sendInThread(thread.id);
    else this.comparisons.send();
  }

  #extend(sentAt: number, validForSeconds: number): void {
    const graceMs = Math.min(this.settings.grace, (this.opened.ttl * 1000) / 2);
    this.#validUntil = Math.max(this.#validUntil, sentAt + validForSeconds * 1000 - graceMs);
  }

  #repeatFor<T>(limitMs: number, call: Call<T>): Promise<Reply<T> | undefined> {
    const giveUpAt = now() + limitMs;
    return within(
      limitMs,
      this.#repeat("release", call, () => now() < giveUpAt),
    );
  }

  async #repeat<T>(
    kind: RequestKind,
    call: Call<T>,
    isWanted: () => boolean,
    onOutcome?: (outcome: Outcome<T>) => void,
  ): Promise<Reply<T> | undefined> {
    for (let failures = 0; ; failures++) {
      const outcome = await this.pool.run(kind, async () => (isWanted() ? this.servers.send(call) : undefined));
      if (!outcome) return undefined;
      onOutcome?.(outcome);
      const reply = await replyOrPause(outcome, failures);
      if (reply) return reply;
    }
  }
}

/** Pauses and returns nothing if a request that frees a lock must be repeated: also after 401, 429 and 500. */
async function replyOrPause<T>(outcome: Outcome<T>, failures: number): Promise<Reply<T> | undefined> {
  if (outcome.kind === "done") return outcome;
  if (outcome.kind === "rejected" && ![401, 429, 500].includes(outcome.rejection.status)) return outcome;
  await pause(retryDelayMs(outcome.kind === "failed" ? outcome : {}, failures));
  return undefined;
}
