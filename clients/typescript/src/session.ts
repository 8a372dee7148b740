import { setImmediate } from "node:timers/promises";
import type { Acquire } from "./acquire.js";
import { backoffMs, now } from "./clock.js";
import type { Problem } from "./errors.js";
import type { Grant } from "./grant.js";
import { isFinalForRelease, type Opened, type Reply } from "./reply.js";
import type { Servers } from "./servers.js";
import { Gate, Task, within } from "./task.js";

/** Subtracted from the validity, for stopping the work. */
const STOPPING_MS = 100;
/** Timers stop while the machine is suspended, so a longer one would report a loss late. */
const TICK_MAX_MS = 1000;
const KEEP_ALIVE_LATE_MS = 1000;
const EXIT_MAX_MS = 1000;
const CLOSING_NOTES_MAX_MS = 1000;

/** The sessions that have not ended. A client stays open at exit, because other listeners may still take locks. */
const sessions = new Set<Session>();
process.on("beforeExit", () => {
  for (const session of sessions) if (session.acquires.size === 0) void session.close(EXIT_MAX_MS);
});

/** A session at the server: its keep-alives, its validity and its releases. */
export class Session {
  readonly grants = new Set<Grant>();
  readonly acquires = new Set<Acquire>();
  /** The outcomes of the open runs. Without them, the server would show the runs of a closed client as finished. */
  readonly closingNotes = new Map<Grant, string>();
  readonly noteGate = new Gate(16);
  readonly servers: Servers;
  readonly opened: Opened;
  /** Why the session has ended. */
  ending: Problem | undefined;
  /** Apart, so that a release does not wait behind many cancellations. */
  readonly #gates = { release: new Gate(16), cancel: new Gate(8) };
  #validUntil = 0;
  #keepAliveAt = 0;
  /** The latest keep-alive, until it has failed or any has succeeded. */
  #awaited: { moves: number } | undefined;
  #failures = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(servers: Servers, opened: Opened, sentAt: number) {
    this.servers = servers;
    this.opened = opened;
    sessions.add(this);
    this.#renew(opened, sentAt);
    this.#tick();
  }

  /** Reads the clock, and returns whether the session is valid. If not, its grants are lost. */
  check(): boolean {
    if (!this.ending && now() < this.#validUntil) return true;
    for (const grant of this.grants) grant.lose(this.ending ?? { reason: "unreachable" });
    return false;
  }

  /** Ends the session in this client only. */
  end(ending: Problem): void {
    this.ending ??= ending;
    sessions.delete(this);
    this.#tick();
    for (const acquire of this.acquires) acquire.wake();
  }

  /** Ends the grants, and then the session at the server. After the limit, that is left to the TTL. */
  async close(limitMs: number): Promise<void> {
    const deadline = now() + limitMs;
    // A block may have returned whose promise has not settled yet.
    if (this.closingNotes.size > 0) await setImmediate();
    if (this.ending) return;
    const notes = [...this.closingNotes].map(([grant, note]) => grant.tryToSetNote(note, CLOSING_NOTES_MAX_MS));
    this.end({ reason: "closed" });
    if (notes.length > 0) await Promise.all(notes);
    const task = new Task();
    const ended = this.servers.call(task, `sessions/${this.opened.id}/end`, { session: this.opened.session });
    await within<unknown>(Math.max(deadline - now(), 1), ended, async () => task.stop(this.ending)).catch(() => {});
  }

  /** Repeats a release until the server has responded. Has no reply if the session ends first. Never rejects. */
  async release(kind: "release" | "cancel", body: object): Promise<Reply | undefined> {
    const task = new Task();
    const gate = this.#gates[kind];
    if (!gate.tryEnter(task)) await gate.enter(task);
    try {
      for (let failures = 0; !this.ending; failures++) {
        const reply = await this.servers.send(task, "release", body);
        if (typeof reply === "object" && isFinalForRelease(reply) && !this.ending) return reply;
        if (reply !== "interrupted") await task.until(() => false, backoffMs(failures));
      }
    } finally {
      gate.leave(task);
    }
  }

  #tick(): void {
    const isValid = this.check();
    clearTimeout(this.#timer);
    if (this.ending) return;
    // A socket that is connecting keeps the process alive, so the attempts of an idle client must not overlap for ever.
    const maySend = isValid || this.acquires.size > 0 || !this.#awaited;
    if (maySend && now() >= this.#keepAliveAt) void this.#keepAlive();
    const wakeAt = Math.min(maySend ? this.#keepAliveAt : Infinity, isValid ? this.#validUntil : Infinity);
    this.#timer = setTimeout(() => this.#tick(), Math.min(Math.max(wakeAt - now(), 1), TICK_MAX_MS)).unref();
  }

  async #keepAlive(): Promise<void> {
    if (this.#awaited) this.servers.move(this.#awaited.moves, "a keep-alive is late");
    const attempt = { moves: this.servers.moves, sentAt: now() };
    const { id, session, ttl } = this.opened;
    this.#awaited = attempt;
    this.#keepAliveAt = attempt.sentAt + Math.min(KEEP_ALIVE_LATE_MS, (ttl * 1000) / 6);
    const outcome = await this.servers.send(new Task(), `sessions/${id}/keepalive`, { session });
    const reply = typeof outcome === "object" ? outcome : undefined;
    if (reply?.code === "session_ended") this.end({ ...reply, reason: reply.code });
    else if (reply?.valid_for) this.#renew(reply, attempt.sentAt);
    else if (this.#awaited === attempt) {
      this.#awaited = undefined;
      this.#keepAliveAt = now() + (outcome === "interrupted" ? 0 : backoffMs(this.#failures++));
    }
    this.#tick();
  }

  #renew({ valid_for = 0, lost = [] }: Partial<Reply>, sentAt: number): void {
    for (const loss of lost) {
      for (const grant of this.grants) if (grant.name === loss.name && grant.token === loss.token) grant.lose(loss);
      for (const { claim, lostTokens } of this.acquires) if (claim.name === loss.name) lostTokens.push(loss.token);
    }
    // Before the validity grows: what has expired in the meantime stays lost.
    const wasValid = this.check();
    const validUntil = sentAt + valid_for * 1000 - STOPPING_MS;
    if (validUntil <= this.#validUntil) return;
    this.#validUntil = validUntil;
    this.#keepAliveAt = sentAt + (this.opened.ttl * 1000) / 3;
    this.#awaited = undefined;
    this.#failures = 0;
    if (!wasValid) for (const acquire of this.acquires) acquire.wake();
  }
}
