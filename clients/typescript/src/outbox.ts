import { now } from "./clock.js";
import type { Pool, RequestKind } from "./pool.js";
import { endOfTurn, Mailbox } from "./waiting.js";

/** Counts locks and not entries, which keeps a body below the server's limit of 2 MiB. */
export const BATCH_LOCKS_MAX = 256;
/** With fewer locks, a further request costs more than it gains. */
const SPLIT_LOCKS_MIN = 24;
const UNDELAYED_REQUESTS_MAX = 4;
const SEND_DELAY_MAX_MS = 5;

export interface Sender<Item, Result> {
  countLocks(item: Item): number;
  /** One attempt, which never rejects. Returns a result for each item, or none. */
  send(items: Item[]): Promise<Result[]>;
}

/** Puts the acquires of a session that are ready together into one request, or its releases. */
export class Outbox<Item, Result> {
  readonly #pool: Pool;
  readonly #kind: RequestKind;
  readonly #sender: Sender<Item, Result>;
  readonly #ready = new Set<{ item: Item; resolve(result: Result | undefined): void }>();
  readonly #responded = new Mailbox<true>();
  #inFlight = 0;
  #sentAt = -Infinity;

  constructor(pool: Pool, kind: RequestKind, sender: Sender<Item, Result>) {
    this.#pool = pool;
    this.#kind = kind;
    this.#sender = sender;
  }

  send(item: Item): Promise<Result | undefined> {
    return new Promise((resolve) => {
      if (this.#ready.add({ item, resolve }).size === 1) void this.#sendNext();
    });
  }

  async #sendNext(): Promise<void> {
    await this.#waitUntilDue();
    await this.#pool.run(this.#kind, async () => {
      const locksMax = batchLocksMax(this.#inFlight, this.#ready.size);
      const batch = chooseBatch(this.#ready, ({ item }) => this.#sender.countLocks(item), locksMax);
      for (const entry of batch) this.#ready.delete(entry);
      if (this.#ready.size > 0) void this.#sendNext();
      this.#inFlight++;
      this.#sentAt = now();
      const results = await this.#sender.send(batch.map(({ item }) => item));
      this.#inFlight--;
      this.#responded.put(true);
      for (const [index, { resolve }] of batch.entries()) resolve(results[index]);
    });
  }

  async #waitUntilDue(): Promise<void> {
    for (;;) {
      await endOfTurn();
      const delayMs = sendDelayMs(this.#inFlight, now() - this.#sentAt);
      if (delayMs === 0) return;
      await this.#responded.take(delayMs);
    }
  }
}

/** How long the next request waits for more callers, unless a response arrives. */
export function sendDelayMs(inFlight: number, latestAgeMs: number): number {
  return inFlight < UNDELAYED_REQUESTS_MAX ? 0 : Math.max(SEND_DELAY_MAX_MS - latestAgeMs, 0);
}

/** Half of the callers if the others can follow at once. The server then works while this thread reads a response. */
export function batchLocksMax(inFlight: number, ready: number): number {
  if (inFlight + 1 >= UNDELAYED_REQUESTS_MAX) return BATCH_LOCKS_MAX;
  return Math.min(Math.max(ready / 2, SPLIT_LOCKS_MIN), BATCH_LOCKS_MAX);
}

/** The first items, and at least one. */
export function chooseBatch<T>(items: Iterable<T>, countLocks: (item: T) => number, locksMax: number): T[] {
  const batch: T[] = [];
  let locks = 0;
  for (const item of items) {
    locks += countLocks(item);
    if (locks > locksMax && batch.length > 0) break;
    batch.push(item);
  }
  return batch;
}
