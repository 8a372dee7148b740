import type { Grant } from "./grant.js";

export const NAME_BYTES_MAX = 512;
export const NOTE_BYTES_MAX = 1024;
const NAMES_MAX = 256;
const SHOWN_LENGTH_MAX = 60;

/** One lock, or several that are acquired together. */
export type Names = string | readonly string[];

/** Durations are milliseconds. */
export interface LockOptions {
  /** How long to wait in the queue. Default: without limit. */
  wait?: number;
  /** Ends the wait with the signal's reason. In a block, it also aborts the signal of the grant. */
  signal?: AbortSignal;
  /** Like `signal`, but has no effect once the lock is granted. */
  waitSignal?: AbortSignal;
  /** The grant whose work waits for this lock, or `null` for none. Default: that of the enclosing block. */
  under?: Grant | null;
  /** The lock is lost after this time, and freed a `grace` later, even if the work goes on. */
  atMost?: number;
  /** How long the lock stays unavailable if its session expires; at most 60,000. */
  lockDelay?: number;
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

/** What `once` has besides the options of a lock. Durations are milliseconds. */
export interface ScheduleOptions {
  /** The zone of a cron expression, such as `Europe/Berlin`. Default: the job's stored zone, or else the local one. */
  timeZone?: string;
  /** How often a run without success is repeated by other calls within its period; at most 10. Default: 0. */
  retries?: number;
  /** When a run is reported as hung. Default: after the length of its period. */
  hungAfter?: number;
  /**
   * How late the next run may begin before the job is reported as overdue; at most 366 days. Default: half a period,
   * and an hour at most.
   */
  overdueAfter?: number;
  /** How long to wait for the job's lock. Then the run is skipped, with a warning. Default: until the period ends. */
  startWait?: number;
  /** Run even if the job is not due. That does not move the next run. */
  rerun?: boolean;
  /** How long the run's lock outlasts the last keep-alive; at least 1,000. Default: by the schedule, up to 600,000. */
  sessionTtl?: number;
}

/** It has either `every` or `schedule`. */
export type Job = ScheduleOptions & { every?: number; schedule?: string };

/** The start of an owner's name, which tells the server what the lock is for. */
export type OwnerPrefix = "o-" | "once-" | "candidate-";

/** The checked arguments of an acquire. */
export interface Claim extends Pick<LockOptions, "permits" | "lockDelay" | "note"> {
  names: [string, ...string[]];
  ownerPrefix: OwnerPrefix;
  wait: number;
  shared: boolean;
  weight: number;
  atLeast: number;
  atMost: number;
  job?: Job;
}

/** Throws a `TypeError` that names a wrong argument. */
export function toClaim(name: Names, options: LockOptions, ownerPrefix: OwnerPrefix): Claim {
  const names = [...new Set([name].flat())] as Claim["names"];
  demand(
    names.length >= 1 && names.length <= NAMES_MAX,
    `name must list 1 to ${NAMES_MAX} locks, but lists ${names.length}`,
  );
  names.forEach(demandName);
  demand(typeof options === "object" && options, "options must be an object such as { wait: 5000 }");
  const { wait = Infinity, atLeast = 0, atMost = Infinity, lockDelay, ...untimed } = options;
  const { signal, waitSignal, under: _, shared = false, permits, weight = 1, note, ...others } = untimed;
  for (const option in others) throw new TypeError(`${option} is not an option of this method: correct or remove it`);
  demandValue(wait === Infinity || isAtLeast(wait, 0), "wait must be 0 or more milliseconds", wait);
  demandValue(isAtLeast(atLeast, 0), "atLeast must be 0 or more milliseconds", atLeast);
  demandValue(atMost === Infinity || isAtLeast(atMost, 1), "atMost must be at least 1 millisecond", atMost);
  demandLockDelay(lockDelay ?? 0);
  demandSignal(signal, "signal");
  demandSignal(waitSignal, "waitSignal");
  demandValue(typeof shared === "boolean", "shared must be a boolean", shared);
  demand(!(shared && permits), "shared and permits must not be used together");
  demandValue(
    permits === undefined || (Number.isInteger(permits) && permits >= 1),
    "permits must be a positive integer",
    permits,
  );
  demandValue(
    Number.isInteger(weight) && weight >= 1 && weight <= (permits ?? 1),
    `weight must be an integer from 1 to permits (${permits ?? 1})`,
    weight,
  );
  demandValue(
    note === undefined || isText(note, NOTE_BYTES_MAX),
    "note must be at most 1024 bytes of text without control characters",
    note,
  );
  return { names, ownerPrefix, wait, shared, permits, weight, atLeast, atMost, lockDelay, note };
}

/** The server checks the expression, the zone and the upper bounds. */
export function toJob(schedule: number | string, options: ScheduleOptions): Job {
  const { timeZone, retries = 0, hungAfter = 1, rerun = false, sessionTtl = 1000 } = options;
  const { overdueAfter = 1, startWait = Infinity } = options;
  demandValue(Number.isInteger(retries) && retries >= 0, "retries must be an integer from 0 to 10", retries);
  demandValue(isAtLeast(hungAfter, 1), "hungAfter must be at least 1 millisecond", hungAfter);
  demandValue(isAtLeast(overdueAfter, 1), "overdueAfter must be at least 1 millisecond", overdueAfter);
  demandValue(startWait === Infinity || isAtLeast(startWait, 0), "startWait must be 0 or more milliseconds", startWait);
  demandValue(typeof rerun === "boolean", "rerun must be a boolean", rerun);
  demandValue(isAtLeast(sessionTtl, 1000), "sessionTtl must be at least 1000 milliseconds", sessionTtl);
  if (typeof schedule === "string") return { ...options, schedule };
  demandValue(
    isAtLeast(schedule, 1),
    "schedule must be a cron expression or at least 1 millisecond (60000 for every minute)",
    schedule,
  );
  demand(timeZone === undefined, "timeZone must not be set with an interval: remove it, or pass a cron expression");
  return { ...options, every: schedule };
}

/** From one run to the next, where no server decides it. Schedulers can start a job a little early. */
export function dueAfterMs({ every = Infinity }: Job): number {
  return 0.9 * every;
}

export function demandName(name: string): void {
  demand(name !== "." && name !== "..", 'name must not be "." or ".."');
  demandValue(
    name !== "" && isText(name, NAME_BYTES_MAX),
    "name must be 1 to 512 bytes of text without control characters",
    name,
  );
}

export function demandLockDelay(lockDelay: number): void {
  demandValue(
    isAtLeast(lockDelay, 0) && lockDelay <= 60_000,
    "lockDelay must be from 0 to 60000 milliseconds",
    lockDelay,
  );
}

/** Without `instanceof`, because test runners have signals of another class. */
export function demandSignal(signal: AbortSignal | undefined, option: string): void {
  demand(
    signal === undefined || typeof signal?.addEventListener === "function",
    `${option} must be an AbortSignal, such as controller.signal`,
  );
}

/** Throws a `TypeError` unless the condition holds. */
export function demand(condition: unknown, message: string): asserts condition {
  if (!condition) throw new TypeError(message);
}

/** Like `demand`, but adds the value to the message. It must be no secret. */
export function demandValue(condition: boolean, rule: string, value: unknown): asserts condition {
  if (!condition) throw new TypeError(`${rule}, but is ${describeValue(value)}`);
}

/** Of an object only the type, because it can hold secrets. */
function describeValue(value: unknown): string {
  if (value === Infinity) return "not finite";
  if (value === null || ["undefined", "number", "boolean"].includes(typeof value)) return String(value);
  if (typeof value !== "string") return `of type ${typeof value}`;
  const start = `the string ${JSON.stringify(value.slice(0, SHOWN_LENGTH_MAX))}`;
  return value.length > SHOWN_LENGTH_MAX ? `${start}... (${Buffer.byteLength(value)} bytes)` : start;
}

export function isAtLeast(number: number, min: number): boolean {
  return Number.isFinite(number) && number >= min;
}

/** Text is valid Unicode without control characters. */
export function isText(text: string, bytesMax: number): boolean {
  return typeof text === "string" && !/[\p{Cc}\p{Cs}]/u.test(text) && Buffer.byteLength(text) <= bytesMax;
}
