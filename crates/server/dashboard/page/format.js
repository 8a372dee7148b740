// Numbers, times and errors as text.

/** @import { Client } from "./types.js" */

/** @type {[string, number][]} */
const UNITS = [
  ["d", 86_400],
  ["h", 3600],
  ["min", 60],
  ["s", 1],
];
const NUMBER = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const TIME_OF_DAY = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });

/** The two largest units, without line breaks: "6 min 12 s". @param {number} seconds */
export function formatDuration(seconds) {
  if (seconds < 0.001) return "0\u00a0s";
  if (seconds < 1) return `${Math.floor(seconds * 1000)}\u00a0ms`;
  const words = [];
  let rest = seconds;
  for (const [unit, size] of UNITS.filter(([, size]) => size <= seconds).slice(0, 2)) {
    if (rest >= size) words.push(Math.floor(rest / size), unit);
    rest %= size;
  }
  return words.join("\u00a0");
}

/** @param {number} number */
export function formatNumber(number) {
  return NUMBER.format(number);
}

/** "1 lock", "2 locks". @param {number} count @param {string} noun */
export function formatCount(count, noun) {
  return `${formatNumber(count)} ${noun}${count === 1 ? "" : "s"}`;
}

/** @param {Date} date */
export function formatTime(date) {
  return TIME_OF_DAY.format(date);
}

/** The local time, with the day unless it is today. @param {Date} date */
export function formatMoment(date) {
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? formatTime(date) : `${DAY.format(date)}, ${formatTime(date)}`;
}

/** @param {Partial<Client>} client */
export function formatClient(client) {
  return client.note?.trim() || client.owner || "";
}

/** The message as a sentence. @param {unknown} error */
export function formatError(error) {
  const message = error instanceof Error ? error.message : String(error);
  // The user has not seen the JSON that a position refers to.
  const text = message.replace(/( at line \d+ column \d+|\.)$/, "");
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/** Whether a request waits for any one of several locks. @param {{ owner?: string | null }} waiter */
export function isOfPool({ owner }) {
  return /^pool-[^-]{12}-\d+(-[0-9a-f]+)?$/.test(owner ?? "");
}
