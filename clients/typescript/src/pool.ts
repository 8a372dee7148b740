const REQUESTS_MAX = 16;
/** Leaves the other connections to releases and cancellations. */
const ACQUIRES_MAX = 12;
const KINDS = ["release", "acquire", "cancel"] as const;

export type RequestKind = (typeof KINDS)[number];

/** Limits the requests in flight, and with them the connections. */
export class Pool {
  readonly #queues: Record<RequestKind, (() => void)[]> = { release: [], acquire: [], cancel: [] };
  readonly #running: Record<RequestKind, number> = { release: 0, acquire: 0, cancel: 0 };
  #served = 0;

  async run<T>(kind: RequestKind, send: () => Promise<T>): Promise<T> {
    if (this.#hasRoom(kind)) this.#running[kind]++;
    else await new Promise<void>((start) => this.#queues[kind].push(start));
    try {
      return await send();
    } finally {
      this.#running[kind]--;
      this.#startNext();
    }
  }

  #hasRoom(kind: RequestKind): boolean {
    const { release, acquire, cancel } = this.#running;
    return release + acquire + cancel < REQUESTS_MAX && (kind !== "acquire" || acquire < ACQUIRES_MAX);
  }

  /** In rotation, so that thousands of one kind do not delay the others. */
  #startNext(): void {
    const ready = KINDS.filter((kind) => this.#queues[kind].length > 0 && this.#hasRoom(kind));
    if (ready.length === 0) return;
    const kind = ready[this.#served++ % ready.length] as RequestKind;
    this.#running[kind]++;
    this.#queues[kind].shift()?.();
  }
}
