import { performance } from "node:perf_hooks";

/** The fake timers of a caller's tests replace the global. */
const RealDate = Date;
/** A smaller lead of the wall clock comes from rounding, and from the time between the two readings. */
const CLOCK_NOISE_MS = 20;

let wallOffsetMs = RealDate.now() - performance.now();
let suspendedMs = 0;

/**
 * Milliseconds on a clock that never goes back and counts suspension. The monotonic clock of Node stops while the
 * machine is suspended, so each forward step of the wall clock is added to it.
 */
export function now(): number {
  let monotonicMs = performance.now();
  let stepMs = RealDate.now() - monotonicMs - wallOffsetMs;
  if (stepMs > CLOCK_NOISE_MS) {
    // A pause of the process between the two readings looks like a step, and would count twice.
    monotonicMs = performance.now();
    stepMs = RealDate.now() - monotonicMs - wallOffsetMs;
  }
  wallOffsetMs += stepMs;
  if (stepMs > CLOCK_NOISE_MS) suspendedMs += stepMs;
  return monotonicMs + suspendedMs;
}

/** The seconds by which the local zone is ahead of UTC, now and in half a year. */
export function utcOffsets(): number[] {
  return [0, 182].map((days) => Math.round(-60 * new RealDate(RealDate.now() + days * 86_400_000).getTimezoneOffset()));
}

/** The IANA name of the local zone, if it has one. */
export function zoneName(): string | undefined {
  // Two seasons are too few: the Azores have the offset 0 for more than half a year.
  const seasons = [0, 91, 182, 273].map((days) => new RealDate(RealDate.now() + days * 86_400_000));
  // UTC has many names, which would count as different schedules.
  if (seasons.every((date) => date.getTimezoneOffset() === 0)) return "UTC";
  // Without a name, the result is undefined, Etc/Unknown, or an offset such as GMT+03:00.
  const { timeZone = "" } = new Intl.DateTimeFormat().resolvedOptions();
  return /^(?!Etc\/Unknown)[a-z][\w/+-]*$/i.test(timeZone) ? timeZone : undefined;
}

/** The pause after a failure that follows so many others: 50 ms, doubling up to 1 s. `random` is from 0 to 1. */
export function backoffMs(failures: number, random = Math.random()): number {
  return (Math.min(50 * 2 ** failures, 1000) * (1 + random)) / 2;
}
