import type { Claim } from "./arguments.js";
import { now } from "./clock.js";
import type { Prefix } from "./prefix.js";
import { Mailbox } from "./waiting.js";
import type { Failure, Granted, Reply } from "./wire.js";

const WAIT_MAX_MS = 86_400_000;

export function toRequestId(number: number): string {
  return `seq-${String(number).padStart(8, "0")}`;
}

/** One acquire with one ID, over all its attempts. */
export class LockRequest {
  readonly number: number;
  readonly owner: string;
  readonly names: Claim["names"];
  /** From the dispatcher. `changed` means that the session has ended. */
  readonly replies = new Mailbox<Reply<Granted> | "changed">();
  /** From the session. News can come before the reply. */
  readonly news = new Mailbox<Reply<Granted> | "changed">();
  /** Whether it waits for its first attempt, in a session that has not ended. */
  isUnsent = true;
  isInFlight = false;
  /** Whether the server has queued it, and no news has come since. */
  isWaiting = false;
  /** Whether an attempt has left it at the server, or may have. */
  mayExist = false;
  failure: Failure | undefined;
  readonly #waitUntil: number | undefined;
  readonly #body;

  constructor(number: number, claim: Claim, prefix: Prefix, waitUntil: number, under: string | undefined) {
    const { names, permits, weight, shared, note, atLeast, lockDelay = 0 } = claim;
    const terms = permits ? { permits, weight } : { mode: shared ? "shared" : undefined };
    this.number = number;
    this.owner = claim.ownerPrefix + number;
    this.names = names;
    this.#waitUntil = claim.wait > 0 ? waitUntil : undefined;
    this.#body = {
      request_id: toRequestId(number),
      owner: this.owner,
      // Names are sent in the body, because proxies change paths such as `a/../b`.
      locks: names.map((name) => ({ name: prefix.add(name), ...terms })),
      at_least: atLeast / 1000 || undefined,
      lock_delay: lockDelay / 1000 || undefined,
      note,
      under,
    };
  }

  get needsCancellation(): boolean {
    return this.isInFlight || this.mayExist;
  }

  /** Returns the body, with the wait that is left. */
  beginAttempt(): object {
    this.isUnsent = false;
    this.isInFlight = true;
    const waitMs = this.#waitUntil === undefined ? 0 : Math.min(Math.max(this.#waitUntil - now(), 1), WAIT_MAX_MS);
    return { wait: Math.ceil(waitMs) / 1000, ...this.#body };
  }

  endAttempt(outcome: Reply<Granted> | Failure): void {
    this.isInFlight = false;
    this.failure = outcome.kind === "failed" ? outcome : undefined;
    if (outcome.kind === "failed") this.mayExist ||= outcome.mayBeExecuted;
    else if (outcome.kind === "done" || ["waiting", "bug"].includes(outcome.rejection.code)) this.mayExist = true;
    // After any other refusal, an earlier attempt can still be executed.
    else if (["timed_out", "request_finished"].includes(outcome.rejection.code)) this.mayExist = false;
  }
}
