/** A grant that keeps a request from its lock. */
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
  override readonly name = this.constructor.name;
  /** The server's `code`, or else `lost`, `released`, `unavailable`, `unknown` or `closed`. */
  readonly code: string;

  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
  }
}

/** Others still held the lock at the end of the wait. `code` is `held` or `timed_out`. */
export class LockHeldError extends TenureError {
  /** Empty if only `atLeast` or a queue keeps the lock unavailable. */
  holders: readonly Holder[] = [];
}

/** Nested locks would wait for each other. Release the outer ones, and begin again. */
export class DeadlockError extends TenureError {
  constructor(readonly cycle: readonly CycleMember[]) {
    super("deadlock", `deadlock: ${cycle.map(describeMember).join(", ")}`);
  }
}

function describeMember({ name, waits_for, note, owner = "a holder" }: CycleMember): string {
  return `${note || owner} has ${name} and waits for ${waits_for}`;
}

/** Others can have the lock: stop the work. */
export class LockLostError extends TenureError {
  /** `unreachable` if the validity has ended, `closed` after `close()`, or the server's reason, such as `broken`. */
  declare readonly reason: string;
  /** The name of the key of an operator who ended the grant. */
  declare readonly by: string | undefined;
  /** The reason that this operator gave. */
  declare readonly why: string | undefined;

  constructor(name: string, { reason = "unknown", by, why }: Problem) {
    super("lost", `the lock ${name} is lost: ${reason}${by ? ` (${by}: ${why})` : ""}`);
    Object.assign(this, { reason, by, why });
  }
}

/** No server has executed the request. `cause` is the last failure. */
export class UnavailableError extends TenureError {}

/** A server may have executed the request. The client goes on to free the lock in the background. */
export class OutcomeUnknownError extends TenureError {}

/** The client was closed before or during the call. */
export class ClientClosedError extends TenureError {}

/** Any other rejection, such as `unauthenticated`. The message is the server's `detail`. */
export class RequestError extends TenureError {}
