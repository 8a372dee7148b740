export const NOTE_BYTES_MAX = 1024;

/** Durations are milliseconds. */
export interface LockOptions {
  /** How long to wait in the queue. Default: without limit. */
  wait?: number;
  /** Ends the wait with the signal's reason. In a block, it also aborts the signal of the grant. */
  signal?: AbortSignal;
  /** Hold the lock together with other shared holders. */
  shared?: boolean;
  /** Makes the lock a semaphore of this size. */
  permits?: number;
  /** How many of the `permits` to take. Default: 1. */
  weight?: number;
  /** The shortest time from this grant to the next one, even if the lock is released earlier. */
  atLeast?: number;
  /** Text for others who look at the lock. Default: `user@host:pid program`. */
  note?: string;
}

export type Claim = ReturnType<typeof toClaim>;

/**
 * Checks the arguments of an acquire, and throws a `TypeError` that names a wrong one. `under` is the lease of the
 * grant whose holder waits for this acquire.
 */
export function toClaim(name: string, options: LockOptions, ownerPrefix: string, under: string | undefined) {
  demand(isText(name, 512) && !/^\.{0,2}$/.test(name), "name must be 1 to 512 bytes of text, and not . or ..");
  demand(typeof options === "object" && options, "options must be an object");
  const { wait = Infinity, signal, shared = false, permits, weight = 1, atLeast = 0, note, ...others } = options;
  for (const option in others) throw new TypeError(`${option} is not an option`);
  demand(wait === Infinity || isAtLeast(wait, 0), "wait must be a number of milliseconds");
  demand(isAtLeast(atLeast, 0), "atLeast must be a number of milliseconds");
  demand(signal === undefined || signal instanceof AbortSignal, "signal must be an AbortSignal");
  demand(typeof shared === "boolean" && !(shared && permits), "shared must be a boolean, and excludes permits");
  demand(permits === undefined || (Number.isInteger(permits) && permits >= 1), "permits must be a positive integer");
  demand(Number.isInteger(weight) && weight >= 1 && weight <= (permits ?? 1), "weight must be from 1 to permits");
  demand(note === undefined || isText(note, NOTE_BYTES_MAX), "note must be at most 1024 bytes of text");
  // The name is sent in the body, because proxies change paths such as `a/../b`.
  const locks = [permits ? { name, permits, weight } : { name, mode: shared ? "shared" : undefined }];
  return { name, waitMs: wait, locks, at_least: atLeast / 1000 || undefined, note, ownerPrefix, under };
}

/** Throws a `TypeError` unless the condition holds. */
export function demand(condition: unknown, message: string): asserts condition {
  if (!condition) throw new TypeError(message);
}

export function isAtLeast(number: number, min: number): boolean {
  return Number.isFinite(number) && number >= min;
}

/** Text is valid Unicode without control characters. */
function isText(text: string, bytesMax: number): boolean {
  return typeof text === "string" && !/[\p{Cc}\p{Cs}]/u.test(text) && Buffer.byteLength(text) <= bytesMax;
}
