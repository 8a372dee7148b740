import { recognizeInAllCopies } from "./instances.js";

/** A grant, as other programs see it. */
export type Holder = Readonly<{ token: number; session: string | null; note: string | null }>;
/** One step of a deadlock, as the server reports it: the holder of `name` waits for `waits_for`. */
export type CycleMember = Readonly<{
  name: string;
  waits_for: string;
  owner?: string;
  session?: string | null;
  note?: string | null;
}>;
/** The fields of a rejection or a loss that errors report. */
export type Problem = Partial<Record<"code" | "detail" | "reason" | "by" | "why", string>>;

/** The base of this package's errors. Wrong arguments and settings are a `TypeError` instead. */
export class TenureError extends Error {
  override readonly name: string = "TenureError";
  /** The server's `code`, or else `lost`, `released`, `unavailable`, `unknown` or `closed`. */
  readonly code: string;

  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
  }
}

/** Others still held the lock at the end of the wait. `code` is `held` or `timed_out`. */
export class LockHeldError extends TenureError {
  override readonly name: string = "LockHeldError";
  /** Empty if only `atLeast` or a queue keeps the lock unavailable. */
  holders: readonly Holder[] = [];
}

/** Nested locks would wait for each other. Release the outer ones, and begin again. */
export class DeadlockError extends TenureError {
  override readonly name: string = "DeadlockError";

  constructor(readonly cycle: readonly CycleMember[]) {
    super("deadlock", `deadlock: ${cycle.map(describeMember).join(", ")}; release the outer lock, and try again`);
  }
}

function describeMember({ name, waits_for, note, owner = "a holder" }: CycleMember): string {
  return `${note || owner} has ${name} and waits for ${waits_for}`;
}

/** Others can have the lock: stop the work. */
export class LockLostError extends TenureError {
  override readonly name: string = "LockLostError";
  /** `unreachable` if the validity has ended, `at_most`, `closed`, or the server's reason, such as `broken`. */
  declare readonly reason: string;
  /** The name of the key of an operator who ended the grant. */
  declare readonly by: string | undefined;
  /** The reason that this operator gave. */
  declare readonly why: string | undefined;

  constructor(name: string, { reason = "unknown", by, why }: Problem = {}, cause?: Error) {
    const message = `the lock ${name} is lost: ${describeReason({ reason, by, why })}`;
    super("lost", cause ? `${message}: ${cause.message}` : message, cause && { cause });
    Object.assign(this, { reason, by, why });
  }
}

/**
 * The work should stop, but keeps its lock until the release. `reason` is `closed` or `recalled`. It extends
 * `LockLostError`, so that one handler serves all reasons to stop.
 */
export class StopRequestedError extends LockLostError {
  override readonly name: string = "StopRequestedError";
  /** After a recall: the milliseconds that were left for the release. */
  readonly within: number | undefined;

  constructor(name: string, request: Problem & { within?: number }) {
    super(name, request);
    this.message = `the work under the lock ${name} must stop: ${describeReason(request)}`;
    this.within = request.within;
  }
}

const EXPLANATIONS = new Map<string | undefined, string>([
  ["at_most", "it was held for longer than atMost; shorten the work, or raise atMost"],
  ["broken", "an operator has taken it away; stop the work"],
  ["closed", "close() was called on the client"],
  ["expired", "it was not renewed or resumed in time; stop the work"],
  ["handed_over", "it has passed to another holder; a result of handOver() can be resumed only once"],
  ["session_ended", "the server has ended the session of this client; stop the work"],
  ["unknown", "the server has no record of this holder; stop the work"],
  ["unreachable", "the client could not renew it in time; stop the work"],
]);

function describeReason({ reason, by, why }: Problem): string {
  const explanation = by ? `${by}: ${why}` : EXPLANATIONS.get(reason);
  return explanation ? `${reason} (${explanation})` : `${reason}`;
}

/** No server has executed the request. `cause` tells why. */
export class UnavailableError extends TenureError {
  override readonly name: string = "UnavailableError";
}

/** A server may have executed the request. The client goes on to free the lock in the background. */
export class OutcomeUnknownError extends TenureError {
  override readonly name: string = "OutcomeUnknownError";
}

/** The client was closed before or during the call. */
export class ClientClosedError extends TenureError {
  override readonly name: string = "ClientClosedError";
}

/** Any other rejection, such as `unauthenticated`. The message is the server's `detail`. */
export class RequestError extends TenureError {
  override readonly name: string = "RequestError";
}

recognizeInAllCopies({
  TenureError,
  LockHeldError,
  DeadlockError,
  LockLostError,
  StopRequestedError,
  UnavailableError,
  OutcomeUnknownError,
  ClientClosedError,
  RequestError,
});
