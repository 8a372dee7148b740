// Requests to the server. Paths are relative, so that the page also works below a path of a proxy.

/** @import { Info, Lock, Session, Stats } from "./types.js" */
/** @typedef {Record<string, string | number | null | undefined>} Query Empty values are left out. */

/** The longest page that the server returns. */
export const PAGE_MAX = 1000;
const KEY_ITEM = "tenure-api-key";
const RESPONSE_MS_MAX = 15_000;
const RATE_LIMIT_RETRIES_MAX = 5;
const RATE_LIMIT_DELAY_MS = 1000;

/** An error response, or with status 0 a missing one. */
export class RequestError extends Error {
  /** @param {number} status @param {{ detail?: string, title?: string }} problem */
  constructor(status, problem) {
    super(problem.detail ?? problem.title ?? `HTTP status ${status}`);
    this.status = status;
  }
}

export const apiKey = {
  get: () => sessionStorage.getItem(KEY_ITEM),
  /** @param {string} key */
  set: (key) => sessionStorage.setItem(KEY_ITEM, key),
  remove: () => sessionStorage.removeItem(KEY_ITEM),
};

/** @param {unknown} error @param {number[]} statuses @returns {boolean} */
export function hasStatus(error, ...statuses) {
  return error instanceof RequestError && statuses.includes(error.status);
}

/** For `catch`: turns errors with these statuses into `undefined`. @param {number[]} statuses */
export function ignore(...statuses) {
  return (/** @type {unknown} */ error) => {
    if (!hasStatus(error, ...statuses)) throw error;
    return undefined;
  };
}

/** @param {string} name */
export function lockPath(name) {
  return `v1/locks/${pathSegment(name)}`;
}

/** @param {string} name @returns {Promise<Lock>} */
export function readLock(name) {
  return get(lockPath(name));
}

/** @param {string} id @returns {Promise<Session>} */
export function readSession(id) {
  return get(`v1/sessions/${pathSegment(id)}`);
}

/** Whether the key has no prefix, or an empty one. @param {Info} info */
export function coversAllNames(info) {
  return info.key.prefixes.length === 0 || info.key.prefixes.includes("");
}

/** A key with prefixes may not read the counts. @param {Info} info @returns {Promise<Stats | undefined>} */
export async function readStats(info) {
  return info.key.prefixes.length === 0 ? get("v1/stats") : undefined;
}

/** @template T @param {string} path @returns {Promise<T>} */
export async function get(path) {
  return JSON.parse((await download(path)).text, keepLongNumber);
}

/** The time limit is for each part, because a large response can be slow. @param {string} path */
export async function download(path) {
  const controller = new AbortController();
  const startTimer = () => setTimeout(() => controller.abort(noResponse()), RESPONSE_MS_MAX);
  let timer = startTimer();
  try {
    const { headers, body } = await open(path, "application/json", controller.signal);
    const reader = body?.getReader();
    const decoder = new TextDecoder();
    let text = "";
    for (let part = await reader?.read(); part?.value; part = await reader?.read()) {
      text += decoder.decode(part.value, { stream: true });
      clearTimeout(timer);
      timer = startTimer();
    }
    return { headers, text };
  } finally {
    clearTimeout(timer);
  }
}

/** Never repeated. @template T @param {string} path @param {object} body @returns {Promise<T>} */
export async function post(path, body) {
  const headers = { "Content-Type": "application/json" };
  return (await send(path, { method: "POST", headers, body: JSON.stringify(body) })).json();
}

/**
 * Sends a GET, and repeats it while the key is above its request rate.
 * @param {string} path
 * @param {string} accept
 * @param {AbortSignal} [signal] replaces the time limit
 */
export async function open(path, accept, signal) {
  const request = { headers: { Accept: accept }, signal };
  for (let retry = 0; retry < RATE_LIMIT_RETRIES_MAX; retry++) {
    const response = await send(path, request).catch(ignore(429));
    if (response) return response;
    await new Promise((resolve) => setTimeout(resolve, RATE_LIMIT_DELAY_MS));
  }
  return send(path, request);
}

/** @param {string} path @param {Query} query */
export function withQuery(path, query) {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value ? `${name}=${encodeURIComponent(value)}` : []));
  return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
}

/** The browser would resolve `.` and `..` to another route, even if they are encoded. @param {string} name */
export function pathSegment(name) {
  if (name === "." || name === "..") throw new RequestError(400, { detail: `“${name}” is not a valid name` });
  return encodeURIComponent(name);
}

/**
 * A number of JavaScript would round a 64-bit ID in the value of a row. Older browsers have no `source`.
 * @param {string} _key
 * @param {unknown} value
 * @param {{ source?: string }} [context]
 */
function keepLongNumber(_key, value, context) {
  const isLong = typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return isLong && context?.source ? Reflect.get(JSON, "rawJSON")(context.source) : value;
}

/** @param {string} path @param {RequestInit} request */
async function send(path, request) {
  const headers = new Headers(request.headers);
  const key = apiKey.get();
  // A header has one byte for each character, and the server expects UTF-8.
  if (key) headers.set("Authorization", `Bearer ${String.fromCharCode(...new TextEncoder().encode(key))}`);
  const signal = request.signal ?? AbortSignal.timeout(RESPONSE_MS_MAX);
  const response = await fetch(path, { ...request, headers, signal, cache: "no-store" }).catch(() => {
    throw noResponse();
  });
  if (!response.ok) throw new RequestError(response.status, await response.json().catch(() => ({})));
  return response;
}

function noResponse() {
  return new RequestError(0, { detail: "The server does not respond" });
}
