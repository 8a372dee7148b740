export type Cancel = () => void;
export type Signal = AbortSignal | OwnSignal;
type Subscriber = (reason: unknown) => void;

/** An `AbortController` with its signal, which callers never see. Each call needs one, and those of Node are costly. */
export class OwnSignal {
  aborted = false;
  reason: unknown;
  readonly #subscribers = new Set<Subscriber>();

  abort(reason: unknown): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    for (const subscriber of this.#subscribers) subscriber(reason);
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }

  subscribe(subscriber: Subscriber): Cancel {
    this.#subscribers.add(subscriber);
    return () => this.#subscribers.delete(subscriber);
  }
}

const subscribers = new WeakMap<AbortSignal, Set<Subscriber>>();

/** Calls a function when a signal is aborted. All subscribers share one listener, because Node warns of more than ten. */
export function onAbort(signal: Signal | undefined, subscriber: Subscriber): Cancel {
  if (signal?.aborted) subscriber(signal.reason);
  if (!signal || signal.aborted) return () => {};
  if (signal instanceof OwnSignal) return signal.subscribe(subscriber);
  const all = subscribers.get(signal) ?? new Set();
  if (all.size === 0) signal.addEventListener("abort", notifySubscribers);
  subscribers.set(signal, all.add(subscriber));
  return () => {
    if (all.delete(subscriber) && all.size === 0) signal.removeEventListener("abort", notifySubscribers);
  };
}

function notifySubscribers(this: AbortSignal): void {
  for (const subscriber of subscribers.get(this) ?? []) subscriber(this.reason);
}

/** Runs work with a signal that follows all others. `AbortSignal.any` leaks memory on lasting signals in Node 20. */
export async function following<T>(
  others: (Signal | undefined)[],
  work: (signal: OwnSignal) => Promise<T>,
): Promise<T> {
  const signal = new OwnSignal();
  const cancels = others.map((other) => onAbort(other, (reason) => signal.abort(reason)));
  try {
    signal.throwIfAborted();
    return await work(signal);
  } finally {
    for (const cancel of cancels) cancel();
  }
}
