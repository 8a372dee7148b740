const REQUESTS_MAX = 16;

export type RequestKind = "release" | "acquire" | "cancel";

/** Limits the requests in flight, and with them the connections. */
export class Pool {
  readonly #queues: Record<RequestKind, (() => void)[]> = { release: [], acquire: [], cancel: [] };
  #running = 0;
  #served = 0;

  async run<T>(kind: RequestKind, send: () => Promise<T>): Promise<T> {
    if (this.#running < REQUESTS_MAX) this.#running++;
    else await new Promise<void>((start) => this.#queues[kind].push(start));
    try {
      return await send();
    } finally {
      // In rotation, so that thousands of one kind do not delay the others.
      const queues = Object.values(this.#queues).filter((queue) => queue.length > 0);
      if (queues.length === 0) this.#running--;
      else queues[this.#served++ % queues.length]?.shift()?.();
    }
  }
}
