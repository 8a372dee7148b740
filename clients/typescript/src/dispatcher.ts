import { BATCH_LOCKS_MAX, chooseBatch, Outbox } from "./outbox.js";
import type { LockRequest } from "./request.js";
import { retryDelayMs } from "./servers.js";
import type { Session } from "./session.js";
import { pause } from "./waiting.js";
import { calls, type Failure } from "./wire.js";

/** The requests for one name that have no reply yet. */
type Queue = Set<LockRequest>;

/**
 * Sends acquires until each has a reply. Each name is in at most one request in flight, so that its callers enter the
 * server's queue in the order of their calls.
 */
export class Dispatcher {
  readonly #session: Session;
  readonly #queues = new Map<string, Queue>();
  readonly #outbox: Outbox<Queue, Failure | undefined>;

  constructor(session: Session) {
    this.#session = session;
    this.#outbox = new Outbox(session.pool, "acquire", {
      countLocks: (queue) => this.#batchOf(queue).reduce((sum, { names }) => sum + names.length, 0),
      send: (queues) => this.#attempt(queues),
    });
  }

  submit(request: LockRequest): void {
    const [name] = request.names;
    const queue = this.#queues.get(name);
    if (queue) queue.add(request);
    else void this.#drain(name, new Set([request]));
  }

  withdraw(request: LockRequest): void {
    this.#queues.get(request.names[0])?.delete(request);
  }

  /** After a failure, the name has requests of its own, so that it delays no other again. */
  async #drain(name: string, queue: Queue): Promise<void> {
    const { pool } = this.#session;
    this.#queues.set(name, queue);
    let failures = 0;
    while (queue.size > 0 && !this.#session.ending) {
      const failure =
        failures === 0 ? await this.#outbox.send(queue) : (await pool.run("acquire", () => this.#attempt([queue])))[0];
      if (failure) await pause(retryDelayMs(failure, failures++));
      else failures = 0;
    }
    this.#queues.delete(name);
  }

  /** Returns the first failure of each queue. Requests that fail keep their place. */
  async #attempt(queues: Queue[]): Promise<(Failure | undefined)[]> {
    const batches = queues.map((queue) => this.#batchOf(queue));
    const requests = batches.flat();
    if (requests.length === 0 || this.#session.ending) return [];
    const bodies = requests.map((request) => request.beginAttempt());
    const { servers, opened } = this.#session;
    const outcomes = await servers.sendShared(calls.acquireMany(opened, bodies, queues.length > 1));
    for (const [index, outcome] of outcomes.entries()) {
      const request = requests[index] as LockRequest;
      request.endAttempt(outcome);
      if (outcome.kind === "failed") continue;
      this.withdraw(request);
      request.replies.put(outcome);
    }
    return batches.map((batch) => batch.find(({ failure }) => failure)?.failure);
  }

  #batchOf(queue: Queue): LockRequest[] {
    return chooseBatch(queue, ({ names }) => names.length, BATCH_LOCKS_MAX);
  }
}
