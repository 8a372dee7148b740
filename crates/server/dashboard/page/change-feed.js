// Reads the stream of changes. With `fetch`, because `EventSource` cannot send the API key.

import { hasStatus, open, withQuery } from "./api.js";
import { readRecentChanges } from "./recent-changes.js";

/** @import { Change } from "./types.js" */
/** @typedef {{ number: number, change?: Change }} FeedEntry Without `change`: changes are missing here. */

export const ENTRIES_MAX = 200;
/** Changes between two calls of `connect`. Further ones are skipped, so that a busy server does not freeze the page. */
const BURST_MAX = 1000;
/** The server sends a comment every 15 s. */
const SILENCE_MS_MAX = 40_000;

export class ChangeFeed {
  /** Newest first. @type {FeedEntry[]} */
  entries = [];
  /** Whether the server has changes before the first one that was read. */
  hasEarlier = false;
  #isFilled = false;
  /** @type {string | undefined} */
  #cursor;
  /** @type {AbortSignal | undefined} */
  #connection;
  #burst = 0;

  /** @param {string} kind @param {string | null} prefix */
  constructor(kind, prefix) {
    this.kind = kind;
    this.prefix = prefix;
  }

  /** Reads the recent past, once. @param {string} since as in `Info` @param {AbortSignal} signal */
  async fill(since, signal) {
    if (this.#isFilled) return;
    const { kind, prefix } = this;
    const { changes, cursor, isComplete } = await readRecentChanges({ kind, prefix }, since, ENTRIES_MAX, signal);
    signal.throwIfAborted();
    for (const change of changes) this.#add(change);
    this.#cursor = cursor;
    this.hasEarlier = !isComplete;
    this.#isFilled = true;
  }

  /** Continues after the last change, unless the stream is still open. @param {AbortSignal} signal closes the stream */
  async connect(signal) {
    this.#burst = 0;
    if (signal.aborted || this.#connection?.aborted === false) return;
    const connection = new AbortController();
    const close = () => connection.abort();
    signal.addEventListener("abort", close, { signal: connection.signal });
    this.#connection = connection.signal;
    const timer = setTimeout(close, SILENCE_MS_MAX);
    try {
      const path = withQuery("v1/changes", { kind: this.kind, prefix: this.prefix, after: this.#cursor });
      this.#read(await open(path, "text/event-stream", connection.signal), close).then(close, close);
    } catch (error) {
      close();
      // A server that was started with other data rejects the cursor.
      if (!this.#cursor || !hasStatus(error, 400)) throw error;
      this.#skipToNow();
      await this.connect(signal);
    } finally {
      clearTimeout(timer);
    }
  }

  /** @param {Response} response @param {() => void} close */
  async #read(response, close) {
    const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
    let incomplete = "";
    while (this.#burst < BURST_MAX) {
      const timer = setTimeout(close, SILENCE_MS_MAX);
      const { done, value } = await reader.read().finally(() => clearTimeout(timer));
      if (done) return;
      const events = (incomplete + value).split("\n\n");
      incomplete = events.pop() ?? "";
      for (const event of events) this.#receive(event.split("\n"));
    }
    this.#skipToNow();
  }

  /** @param {string[]} lines */
  #receive(lines) {
    const field = (/** @type {string} */ start) => lines.find((line) => line.startsWith(start))?.slice(start.length);
    this.#cursor = field("id: ") ?? this.#cursor;
    if (field("event: ") === "resync") this.#add(undefined);
    if (field("event: ") === "change") this.#add(JSON.parse(field("data: ") ?? ""));
  }

  #skipToNow() {
    this.#cursor = undefined;
    this.#add(undefined);
  }

  /** @param {Change | undefined} change */
  #add(change) {
    this.#burst++;
    // Values are not shown, and each can have 1 MiB.
    if (change && "value" in change) change.value = undefined;
    this.entries.unshift({ number: (this.entries[0]?.number ?? 0) + 1, change });
    this.entries.splice(ENTRIES_MAX);
  }
}
