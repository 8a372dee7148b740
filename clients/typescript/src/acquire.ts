import type { Claim } from "./arguments.js";
import { backoffMs, now } from "./clock.js";
import { OutcomeUnknownError, UnavailableError } from "./errors.js";
import { Grant } from "./grant.js";
import { type Opened, type Reply, toError } from "./reply.js";
import { Servers } from "./servers.js";
import { Session } from "./session.js";
import { Gate, Task, within } from "./task.js";

const WAIT_MAX_MS = 86_400_000;
/** Short, because behind one address only its own timeout shows that the node of a wait is silent. */
const HOLD_MAX_MS = 5000;
const POLL_INTERVAL_MS = 1000;
/** By how much the server's end of a wait may differ from the caller's. */
const WAIT_TOLERANCE_MS = 500;

/** The servers of a client, and all else that its acquires share. */
export class Service extends Servers {
  /** For each name: requests are first sent one at a time, so that they enter the queue in the order of the calls. */
  readonly turns = new Map<string, Gate>();
  /** A server accepts 256 connections from one address. First requests do not wait behind polls. */
  readonly gates = { opening: new Gate(1), first: new Gate(16), shortPoll: new Gate(8), longPoll: new Gate(64) };
  session: Session | undefined;
  requests = 0;
}

/** One call that acquires a lock. It can need several requests, and several attempts for each. */
export class Acquire extends Task {
  /** A loss can arrive before the response that grants the lock. */
  readonly lostTokens: number[] = [];
  readonly claim: Claim;
  readonly #service: Service;
  readonly #waitUntil: number;

  constructor(service: Service, claim: Claim) {
    super();
    this.claim = claim;
    this.#service = service;
    this.#waitUntil = now() + claim.waitMs;
  }

  run(): Promise<Grant> {
    const granted = this.#repeat();
    return within(this.claim.waitMs + this.#service.settings.connectTimeout, granted, () => {
      this.stop(this.#giveUp());
      return granted;
    });
  }

  async #repeat(): Promise<Grant> {
    const { turns, gates } = this.#service;
    try {
      for (let round = 0; ; round++) {
        const turn = turns.get(this.claim.name) ?? new Gate(1);
        turns.set(this.claim.name, turn);
        // A request that may no longer wait enters no queue, and needs no turn.
        if (!turn.tryEnter(this)) await turn.enter(this, this.#waitUntil - now());
        const { session } = this.#service;
        const grant = await this.#request(session && !session.ending ? session : await this.#openSession());
        if (grant) return grant;
        gates.longPoll.leave(this);
        if (round > 0) await this.until(() => false, backoffMs(round));
      }
    } finally {
      this.#endTurn();
      for (const gate of [gates.opening, gates.first, gates.shortPoll, gates.longPoll]) gate.leave(this);
    }
  }

  async #openSession(): Promise<Session> {
    const { sessionTtl, note } = this.#service.settings;
    await this.#service.gates.opening.enter(this);
    if (!this.#service.session || this.#service.session.ending) {
      // Counted from the first attempt, the validity is never too long. A keep-alive follows at once if it is short.
      const sentAt = now();
      const reply = await this.#service.call(this, "sessions", { ttl: sessionTtl / 1000, note });
      if (!reply?.valid_for) throw reply ? toError(reply) : this.#giveUp();
      this.#service.session = new Session(this.#service, reply as Opened, sentAt);
    }
    this.#service.gates.opening.leave(this);
    return this.#service.session;
  }

  /** One request, until it has ended. Returns nothing if another is needed. */
  async #request(session: Session): Promise<Grant | undefined> {
    const { name, locks, at_least, ownerPrefix, under, note = this.#service.settings.note } = this.claim;
    const request_id = `seq-${String(++this.#service.requests).padStart(8, "0")}`;
    const owner = ownerPrefix + this.#service.requests;
    const wait = Math.ceil(Math.min(Math.max(this.#waitUntil - now(), 0), WAIT_MAX_MS)) / 1000;
    const body = { session: session.opened.session, request_id, owner, locks, wait, hold: 0, at_least, note, under };
    this.effects = 0;
    session.acquires.add(this);
    try {
      const reply = await this.#poll(body);
      const { code = "", lease, locks: [granted] = [] } = reply;
      if (lease && granted) {
        // A grant that is over when it arrives is not returned.
        if (!session.check()) await this.until(() => session.check() || session.ending !== undefined);
        if (session.ending || this.lostTokens.includes(granted.token)) return undefined;
        this.effects = 0;
        return new Grant(name, granted.token, lease, session);
      }
      // After any other refusal, an earlier attempt can still be executed.
      if (code === "timed_out" || code === "request_finished") this.effects = 0;
      if (code === "session_ended") session.end({ ...reply, reason: code });
      const hasWaitLeft = code === "timed_out" && now() < this.#waitUntil - WAIT_TOLERANCE_MS;
      if (hasWaitLeft || ["waiting", "request_finished", "session_ended", "lost"].includes(code)) return undefined;
      throw toError(reply);
    } finally {
      session.acquires.delete(this);
      if (this.effects > 0) void session.release("cancel", { session: body.session, request_id, names: [name] });
    }
  }

  /** Sends a request until its reply is final, or until it is queued for longer than the caller waits. */
  async #poll(body: { hold: number }): Promise<Reply> {
    const { first, shortPoll, longPoll } = this.#service.gates;
    for (let gate = first; ; gate = shortPoll) {
      if (!gate.tryEnter(this)) await gate.enter(this, Infinity, longPoll);
      const holdMs = longPoll.admitted.has(this) ? this.#holdMs() : 0;
      if (holdMs > 0) gate.leave(this);
      body.hold = holdMs / 1000;
      const reply = await this.#service.call(this, "acquire", body, holdMs);
      if (!reply) throw this.#giveUp();
      gate.leave(this);
      this.#endTurn();
      if (reply.code !== "waiting" || now() >= this.#waitUntil + WAIT_TOLERANCE_MS) return reply;
      await longPoll.enter(this, Math.min(POLL_INTERVAL_MS, Math.max(this.#waitUntil - now(), backoffMs(0))));
    }
  }

  #holdMs(): number {
    return Math.min(Math.max(Math.ceil(this.#waitUntil + WAIT_TOLERANCE_MS - now()), 1), HOLD_MAX_MS);
  }

  #giveUp(): Error {
    const cause = this.failure ?? new Error("no response in time");
    return this.#service.session?.acquires.has(this) && this.effects > 0
      ? new OutcomeUnknownError("unknown", `the outcome of the acquire is unknown: ${cause.message}`, { cause })
      : new UnavailableError("unavailable", `no server is available: ${cause.message}`, { cause });
  }

  #endTurn(): void {
    const turn = this.#service.turns.get(this.claim.name);
    turn?.leave(this);
    if (turn?.admitted.size === 0) this.#service.turns.delete(this.claim.name);
  }
}
