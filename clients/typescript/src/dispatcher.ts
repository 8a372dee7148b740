import type { LockRequest } from "./request.js";
import { retryDelayMs } from "./servers.js";
import type { Session } from "./session.js";
import { pause } from "./waiting.js";
import { calls, type Failure, type Granted, interpretResult, lacksRoute, type Outcome } from "./wire.js";

/** Counts locks and not requests, which keeps a body below the server's limit of 2 MiB. */
const BATCH_LOCKS_MAX = 256;

/**
 * Sends acquires until each has a reply. For each name one batch is in flight, so that callers enter the server's queue
 * in the order of their calls.
 */
export class Dispatcher {
  readonly #session: Session;
  readonly #queues = new Map<string, Set<LockRequest>>();

  constructor(session: Session) {
    this.#session = session;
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

  async #drain(name: string, queue: Set<LockRequest>): Promise<void> {
    this.#queues.set(name, queue);
    let failures = 0;
    while (queue.size > 0 && !this.#session.ending) {
      const failure = await this.#session.pool.run("acquire", () => this.#sendNext(queue));
      if (failure) await pause(retryDelayMs(failure, failures++));
      else failures = 0;
    }
    this.#queues.delete(name);
  }

  /** Requests that fail keep their place in the queue. */
  async #sendNext(queue: Set<LockRequest>): Promise<Failure | undefined> {
    if (queue.size === 0 || this.#session.ending) return undefined;
    const { servers, news } = this.#session;
    const { moves } = servers;
    const batch = chooseBatch(queue, news.isSupported ? BATCH_LOCKS_MAX : 1);
    const outcomes = await this.#send(batch.map((request) => request.beginAttempt()));
    for (const [index, outcome] of outcomes.entries()) {
      const request = batch[index] as LockRequest;
      request.endAttempt(outcome);
      if (outcome.kind === "failed") continue;
      queue.delete(request);
      request.replies.put(outcome);
    }
    const failure = outcomes.find((outcome) => outcome.kind === "failed");
    if (failure && servers.mustMove(failure)) servers.move(moves, failure.error);
    return failure;
  }

  async #send(bodies: object[]): Promise<Outcome<Granted>[]> {
    const { servers, opened, news } = this.#session;
    if (!news.isSupported) return Promise.all(bodies.map((body) => servers.send(calls.acquire(opened, body, 0))));
    const outcome = await servers.send(calls.acquireMany(opened, bodies));
    if (outcome.kind === "done") return outcome.body.results.map(interpretResult);
    if (!lacksRoute(outcome)) return bodies.map(() => outcome);
    news.markUnsupported();
    return [];
  }
}

/** The first requests, and at least one. */
function chooseBatch(queue: Iterable<LockRequest>, locksMax: number): LockRequest[] {
  const batch: LockRequest[] = [];
  let locks = 0;
  for (const request of queue) {
    locks += request.names.length;
    if (locks > locksMax && batch.length > 0) break;
    batch.push(request);
  }
  return batch;
}
