// Signs in, shows the view that the URL names, and keeps it up to date.

import { apiKey, hasStatus, withQuery } from "./api.js";
import { changesView, clearChanges } from "./changes-view.js";
import { badge, details, emptyState, notice } from "./components.js";
import { consumersView } from "./consumers-view.js";
import { ACTION_DONE } from "./dialog.js";
import { byId, update } from "./dom.js";
import { formatError, formatTime } from "./format.js";
import { incidentsView } from "./incidents-view.js";
import { jobsView } from "./jobs-view.js";
import { lockView } from "./lock-view.js";
import { locksView } from "./locks-view.js";
import { kindView, resourcesView, resourceView } from "./resources-view.js";
import { healthBadge, readServerStatus } from "./server-status.js";
import { serverView } from "./server-view.js";
import { sessionsView, sessionView } from "./sessions-view.js";
import { rowView, tablesView, tableView } from "./tables-view.js";
import { forgetReads, oldestReadAgeMs } from "./throttle.js";
import { clearTimelines } from "./timeline-source.js";
import { timelineView } from "./timeline-view.js";

const VIEWS = new Map([
  ["#locks", locksView],
  ["#lock", lockView],
  ["#timeline", timelineView],
  ["#incidents", incidentsView],
  ["#jobs", jobsView],
  ["#sessions", sessionsView],
  ["#session", sessionView],
  ["#changes", changesView],
  ["#tables", tablesView],
  ["#table", tableView],
  ["#row", rowView],
  ["#resources", resourcesView],
  ["#kind", kindView],
  ["#resource", resourceView],
  ["#consumers", consumersView],
  ["#server", serverView],
]);
/** Views are polled, because renewals and keep-alives are not in the stream of changes. */
const REFRESH_DELAY_MS_MIN = 1000;
const REFRESH_DELAY_MS_MAX = 10_000;
/** The delay as a multiple of the time that a refresh took: a slow server gets fewer requests. */
const REFRESH_DELAY_FACTOR = 4;
const TYPING_DELAY_MS = 250;
/** Older content is marked with its time. */
const CURRENT_MS_MAX = 5000;

const keyInput = /** @type {HTMLInputElement} */ (byId("key"));
let updates = new AbortController();
let isPaused = false;
let typingTimer = 0;
/** When the content on the screen was read. @type {Date | undefined} */
let contentTime;

window.addEventListener("hashchange", () => {
  openView();
  byId("title").focus();
  scrollTo(0, 0);
});
document.addEventListener("visibilitychange", () => {
  if (document.hidden) updates.abort();
  else if (!isPaused && byId("sign-in").hidden) startUpdates();
});
document.addEventListener(ACTION_DONE, () => {
  forgetReads();
  startUpdates();
});
document.addEventListener("keydown", focusFilter);
byId("filters").addEventListener("input", applyFilter);
byId("pause").addEventListener("click", () => (isPaused ? startUpdates() : pause()));
byId("sign-in").addEventListener("submit", signIn);
byId("sign-out").addEventListener("click", () => signOut(""));
openView();

function currentRoute() {
  const [path] = location.hash.split("?");
  const query = new URLSearchParams(location.hash.slice(path.length));
  const view = VIEWS.get(path);
  return view ? { path, view, query } : { path: "#locks", view: locksView, query };
}

function openView() {
  const { view, query } = currentRoute();
  document.title = `${view.title(query)} · Tenure`;
  for (const link of byId("navigation").querySelectorAll("a")) {
    link.setAttribute("aria-current", link.hash === `#${view.section}` ? "page" : "false");
  }
  clearView();
  update(byId("title"), view.title(query));
  update(byId("filters"), view.filters?.(query));
  update(byId("content"), emptyState("Loading…"));
  startUpdates();
}

function clearView() {
  document.querySelector("dialog")?.close();
  for (const id of ["filters", "content", "result", "problem"]) byId(id).replaceChildren();
  contentTime = undefined;
  forgetReads();
  clearChanges();
}

/** Replaces the running loop, whose late responses are then ignored. */
async function startUpdates() {
  updates.abort();
  updates = new AbortController();
  const { signal } = updates;
  isPaused = false;
  update(byId("pause"), "Pause updates");
  let previousMs = 0;
  while (!signal.aborted) {
    const began = performance.now();
    await refresh(signal).catch((error) => signal.aborted || showError(error));
    if (document.hidden) return;
    const tookMs = performance.now() - began;
    // A single slow refresh, as during the election of a leader, does not count.
    const delay = Math.max(REFRESH_DELAY_MS_MIN, Math.min(tookMs, previousMs) * REFRESH_DELAY_FACTOR);
    previousMs = tookMs;
    await new Promise((resolve) => setTimeout(resolve, Math.min(delay, REFRESH_DELAY_MS_MAX)));
  }
}

function pause() {
  updates.abort();
  isPaused = true;
  update(byId("pause"), "Resume updates");
  update(byId("health"), badge("warning", "Paused"));
}

/** @param {AbortSignal} signal */
async function refresh(signal) {
  const { view, query } = currentRoute();
  const status = await readServerStatus();
  signal.throwIfAborted();
  showSignedIn();
  update(byId("health"), healthBadge(status));
  const began = performance.now();
  const content = await view.load({ ...status, query, signal });
  signal.throwIfAborted();
  forgetReads(began);
  update(byId("content"), [content, ageNote(oldestReadAgeMs())]);
  update(byId("problem"), status.unready && notice("bad", status.unready));
  contentTime = new Date();
}

/** @param {number} ageMs */
function ageNote(ageMs) {
  const time = formatTime(new Date(Date.now() - ageMs));
  return details(ageMs > CURRENT_MS_MAX && `Large and slow lists are updated less often. The oldest is from ${time}.`);
}

/** @param {unknown} error */
function showError(error) {
  if (hasStatus(error, 401)) {
    signOut(apiKey.get() ? "The server does not accept this key." : "");
  } else if (hasStatus(error, 400, 403, 414)) {
    update(byId("content"), null);
    update(byId("problem"), notice("bad", formatError(error)));
    contentTime = undefined;
  } else {
    const age = contentTime && ` The data below is from ${formatTime(contentTime)}.`;
    update(byId("health"), badge("bad", hasStatus(error, 0) ? "Offline" : "Not ready"));
    update(byId("problem"), notice("bad", formatError(error), age, " The page keeps trying."));
  }
}

/** @param {SubmitEvent} event */
function signIn(event) {
  event.preventDefault();
  const key = keyInput.value.trim().replace(/^Bearer\s+/i, "");
  update(byId("key-error"), !key && "Enter a key.");
  if (!key) return;
  apiKey.set(key);
  openView();
}

function showSignedIn() {
  for (const id of ["navigation", "tools", "view"]) byId(id).hidden = false;
  // With a client certificate there is no key to remove.
  byId("sign-out").hidden = !apiKey.get();
  if (byId("sign-in").hidden) return;
  byId("sign-in").hidden = true;
  keyInput.value = "";
  byId("title").focus();
}

/** @param {string} message */
function signOut(message) {
  updates.abort();
  apiKey.remove();
  clearView();
  clearTimelines();
  for (const id of ["navigation", "tools", "view"]) byId(id).hidden = true;
  byId("sign-in").hidden = false;
  update(byId("key-error"), message);
  keyInput.focus();
  keyInput.select();
}

/** Stores the filter in the URL, so that it stays after a reload and can be sent as a link. @param {Event} event */
function applyFilter(event) {
  const { name, value } = /** @type {HTMLInputElement} */ (event.target);
  const { path, query } = currentRoute();
  const changed = { ...Object.fromEntries(query), [name]: value.trim(), after: null };
  history.replaceState(null, "", withQuery(path, changed));
  updates.abort();
  clearTimeout(typingTimer);
  typingTimer = window.setTimeout(startUpdates, TYPING_DELAY_MS);
}

/** @param {KeyboardEvent} event */
function focusFilter(event) {
  const input = byId("filters").querySelector("input");
  if (!input || event.key !== "/" || event.ctrlKey || event.metaKey || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  input.focus();
}
