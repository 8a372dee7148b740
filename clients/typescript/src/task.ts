/** Node runs a timer with a longer delay at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;

/**
 * A sequence of waits and attempts that can be stopped. It waits for conditions, and whatever changes one calls
 * `wake`. Its timers do not keep the process alive.
 */
export class Task {
  /** How many of its attempts a server may have executed. */
  effects = 0;
  /** Why its last attempt has failed. */
  failure: Error | undefined;
  wake = () => {};
  #stop: { reason: unknown } | undefined;

  get isStopped(): boolean {
    return this.#stop !== undefined;
  }

  /** The current wait and all later ones throw the first reason. */
  stop(reason: unknown): void {
    this.#stop ??= { reason };
    this.wake();
  }

  /** Resolves when the condition is met or the time is over. */
  until(isMet: () => boolean, limitMs = Infinity): Promise<void> {
    return new Promise((resolve, reject) => {
      let timer: NodeJS.Timeout | undefined;
      const settle = () => {
        clearTimeout(timer);
        if (this.#stop) reject(this.#stop.reason);
        else resolve();
      };
      if (this.#stop || limitMs <= 0 || isMet()) return settle();
      if (limitMs <= TIMER_MAX_MS) timer = setTimeout(settle, Math.ceil(limitMs)).unref();
      this.wake = () => (this.#stop || isMet()) && settle();
    });
  }
}

/** Admits a limited number of tasks at a time, in the order of their arrival. */
export class Gate {
  readonly admitted = new Set<Task>();
  readonly #queue = new Set<Task>();

  constructor(readonly capacity: number) {}

  /** Admits a task that need not wait and is not stopped. That saves the promise of `enter`. */
  tryEnter(task: Task): boolean {
    if (task.isStopped || this.admitted.size >= this.capacity) return false;
    this.admitted.add(task);
    return true;
  }

  /** Waits for admission here or at `other`. The task keeps its position until it leaves, also after the limit. */
  enter(task: Task, limitMs = Infinity, other?: Gate): Promise<void> {
    if (!this.admitted.has(task)) (this.admitted.size < this.capacity ? this.admitted : this.#queue).add(task);
    return task.until(() => this.admitted.has(task) || Boolean(other?.admitted.has(task)), limitMs);
  }

  leave(task: Task): void {
    if (this.#queue.delete(task) || !this.admitted.delete(task) || this.#queue.size === 0) return;
    const next = this.#queue.values().next().value as Task;
    this.#queue.delete(next);
    this.admitted.add(next);
    next.wake();
  }
}

/** Keeps the process alive until the work has ended. After the limit, the result is that of `giveUp`. */
export function within<T>(limitMs: number, work: Promise<T>, giveUp = () => work): Promise<T> {
  return new Promise<T>((resolve, reject) => {
    const expire = () => limitMs <= TIMER_MAX_MS && giveUp().then(succeed, fail);
    const timer = setInterval(expire, Math.min(limitMs, TIMER_MAX_MS));
    // Node keeps its list for this delay only if the last timer in it is unreferenced. A new list is costly.
    const clear = () => clearInterval(timer.unref());
    const succeed = (value: T) => {
      clear();
      resolve(value);
    };
    const fail = (error: unknown) => {
      clear();
      reject(error);
    };
    work.then(succeed, fail);
  });
}

const subscribers = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls a function when a signal is aborted, and returns how to unsubscribe. All subscribers of a signal share one
 * listener, because Node warns of more than ten.
 */
export function onAbort(signal: AbortSignal, subscriber: () => void): () => void {
  const all = subscribers.get(signal) ?? new Set();
  if (all.size === 0) signal.addEventListener("abort", notifySubscribers);
  subscribers.set(signal, all.add(subscriber));
  if (signal.aborted) subscriber();
  return () => all.delete(subscriber) && all.size === 0 && signal.removeEventListener("abort", notifySubscribers);
}

function notifySubscribers(this: AbortSignal): void {
  for (const subscriber of subscribers.get(this) ?? []) subscriber();
}
