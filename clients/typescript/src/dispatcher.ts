import { BATCH_LOCKS_MAX, chooseBatch, Outbox } from "./outbox.js";
import type { LockRequest } from "./request.js";
import { retryDelayMs } from "./servers.js";
import type { Session } from "./session.js";
import { pause } from "./waiting.js";
import { calls, type Failure, type Granted, type Outcome } from "./wire.js";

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
      send: async (queues) => (session.news.isSupported ? this.#attempt(queues) : []),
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
    const { news, pool } = this.#session;
    this.#queues.set(name, queue);
    let failures = 0;
    while (queue.size > 0 && !this.#session.ending) {
      const failure =
        failures === 0 && news.isSupported
          ? await this.#outbox.send(queue)
          : (await pool.run("acquire", () => this.#attempt([queue])))[0];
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
    for (const [index, outcome] of (await this.#send(bodies, queues.length > 1)).entries()) {
      const request = requests[index] as LockRequest;
      request.endAttempt(outcome);
      if (outcome.kind === "failed") continue;
      this.withdraw(request);
      request.replies.put(outcome);
    }
    return batches.map((batch) => batch.find(({ failure }) => failure)?.failure);
  }

  async #send(bodies: object[], hasSeveralNames: boolean): Promise<Outcome<Granted>[]> {
    const { servers, opened, news } = this.#session;
    if (!news.isSupported) return Promise.all(bodies.map((body) => servers.send(calls.acquire(opened, body, 0))));
    const outcomes = await servers.sendShared(calls.acquireMany(opened, bodies, hasSeveralNames));
    if (!outcomes) news.markUnsupported();
    return outcomes ?? [];
  }

  #batchOf(queue: Queue): LockRequest[] {
    return chooseBatch(queue, ({ names }) => names.length, this.#session.news.isSupported ? BATCH_LOCKS_MAX : 1);
  }
}
