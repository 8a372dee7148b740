// Times in the browser's time zone: ticks of an axis, text, and input.

import { lengthOf } from "./timeline-spans.js";

/** @import { Interval } from "./timeline-types.js" */

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
const TICK_STEPS_MS = [
  ...[100, 200, 500],
  ...[1, 2, 5, 10, 15, 30].map((seconds) => seconds * 1000),
  ...[1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * MINUTE_MS),
  ...[1, 2, 7].map((days) => days * DAY_MS),
];
const ZONE = new Intl.DateTimeFormat("en", { timeZoneName: "longOffset" });
const TYPED_TIME =
  /^(?:(\d{4}-\d\d-\d\d|[a-z]{3} \d\d?)(?:T|,? ))?(\d\d?):(\d\d)(:\d\d(?:\.\d+)?)? ?(Z|UTC|[+-]\d\d:\d\d)?$/i;

/** Round local times. @param {Interval} interval @param {number} countMax */
export function ticksOf(interval, countMax) {
  const step = TICK_STEPS_MS.find((step) => lengthOf(interval) / step <= countMax) ?? 14 * DAY_MS;
  const offset = offsetMs(interval.from);
  const ticks = [];
  for (let time = Math.ceil((interval.from + offset) / step) * step - offset; time <= interval.to; time += step) {
    // Ticks stay at midnight when daylight saving time begins or ends.
    const tick = step >= 180 * MINUTE_MS ? time + offset - offsetMs(time) : time;
    ticks.push({ time: tick, label: tickLabel(tick, step) });
  }
  return ticks;
}

/** "03:12:45". @param {number} time */
export function formatClock(time) {
  return localText(time).slice(11, 19);
}

/** "03:12:45.120". @param {number} time */
function formatExactClock(time) {
  return localText(time).slice(11, 23);
}

/** "Dec 26, 03:12:45". @param {number} time */
export function formatDateTime(time) {
  return `${formatDay(time)}, ${formatClock(time)}`;
}

/** "Dec 26, 03:12:45.120". @param {number} time */
export function formatExactDateTime(time) {
  return `${formatDay(time)}, ${formatExactClock(time)}`;
}

/** @param {Interval} interval */
export function formatInterval({ from, to }) {
  return `${formatDateTime(from)} to ${formatDay(from) === formatDay(to) ? formatClock(to) : formatDateTime(to)}`;
}

/** "Europe/Berlin, UTC+01:00". @param {number} time */
export function formatZone(time) {
  const { timeZone } = ZONE.resolvedOptions();
  const offset = ZONE.formatToParts(time).find(({ type }) => type === "timeZoneName");
  return timeZone === "UTC" ? timeZone : `${timeZone}, ${offset?.value.replace("GMT", "UTC")}`;
}

/**
 * The interval around a time that the user has typed. A time without a date or a year is the last such time.
 * @param {string} text
 * @param {number} now
 * @returns {Interval | undefined}
 */
export function parseTypedTime(text, now) {
  const match = TYPED_TIME.exec(text.trim());
  if (!match) return undefined;
  const [, date, hours, minutes, seconds, zone = ""] = match;
  const clock = `${hours.padStart(2, "0")}:${minutes}${seconds ?? ""}${zone.replace(/utc|z/i, "Z")}`;
  const time = datesOf(date, now)
    .map((day) => Date.parse(`${day}T${clock}`))
    .find((time) => time <= now);
  if (time === undefined) return undefined;
  return seconds ? { from: time - 30_000, to: time + 30_000 } : { from: time - 120_000, to: time + 180_000 };
}

/** The days that typed text can mean, latest first. @param {string | undefined} date @param {number} now */
function datesOf(date, now) {
  if (date?.includes("-")) return [date];
  // Another zone can be a day ahead.
  const days = Array.from({ length: date ? 367 : 4 }, (_, index) => now + (1 - index) * DAY_MS);
  const matching = days.filter((day) => !date || formatDay(day).toLowerCase() === date.toLowerCase());
  return matching.map((day) => localText(day).slice(0, 10));
}

/** @param {number} time @param {number} step */
function tickLabel(time, step) {
  const clock = formatExactClock(time);
  if (clock === "00:00:00.000") return formatDay(time);
  return clock.slice(0, step < 1000 ? 10 : step < MINUTE_MS ? 8 : 5);
}

/** @param {number} time */
function formatDay(time) {
  return new Date(time).toLocaleDateString("en", { month: "short", day: "numeric" });
}

/** @param {number} time */
function localText(time) {
  return new Date(time + offsetMs(time)).toISOString();
}

/** @param {number} time */
function offsetMs(time) {
  return -new Date(time).getTimezoneOffset() * MINUTE_MS;
}
