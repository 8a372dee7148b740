/** Timers. They come from `node:timers`, so that the fake timers of a caller's tests do not stop them. */

import { AsyncResource } from "node:async_hooks";
import timers from "node:timers";
import { scheduler } from "node:timers/promises";
import { type Cancel, onAbort, type Signal } from "./signals.js";

const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate } = timers;

/** Node runs a timer with a longer delay at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;

/** A call that its caller has stopped still waits so long for the server: the process may exit or be frozen next. */
export const CLEANUP_MAX_MS = 250;

/**
 * A timer that does not keep the process alive. It lets the event loop read its sockets first: after a blocked loop,
 * the response that it waits for may be there.
 */
export function after(delayMs: number, action: () => void): Cancel {
  if (delayMs === Infinity) return () => {};
  let isCancelled = false;
  let timer: NodeJS.Timeout;
  const expire = () => setImmediate(() => isCancelled || action());
  const start = (leftMs: number) => {
    const next = leftMs > TIMER_MAX_MS ? () => start(leftMs - TIMER_MAX_MS) : expire;
    timer = setTimeout(next, Math.min(Math.max(Math.ceil(leftMs), 1), TIMER_MAX_MS)).unref();
  };
  start(delayMs);
  return () => {
    isCancelled = true;
    clearTimeout(timer);
  };
}

/** Like `setImmediate`, which fake timers can have replaced before this package was loaded. Each lock needs it. */
export function endOfTurn(): Promise<void> {
  return scheduler.yield();
}

/** Rejects with the reason of the signal. */
export async function pause(delayMs: number, signal?: Signal): Promise<void> {
  await within(delayMs, new Promise(() => {}), signal);
}

/** The result of the work, or nothing after the limit. Rejects with the reason of the signal. The work goes on. */
export async function within<T>(limitMs: number, work: Promise<T>, signal?: Signal): Promise<T | undefined> {
  let cancels: Cancel[] = [];
  try {
    return await new Promise<T | undefined>((resolve, reject) => {
      cancels = [after(limitMs, () => resolve(undefined)), onAbort(signal, reject)];
      work.then(resolve, reject);
    });
  } finally {
    for (const cancel of cancels) cancel();
  }
}

/** A place for one message to one reader. A later message replaces an unread one. */
export class Mailbox<T> {
  #message: T | undefined;
  #wake = () => {};

  put(message: T): void {
    this.#message = message;
    this.#wake();
  }

  /** Returns nothing after the limit. */
  async take(limitMs: number, signal?: Signal): Promise<T | undefined> {
    if (this.#message === undefined) await within(limitMs, new Promise<void>((wake) => (this.#wake = wake)), signal);
    const message = this.#message;
    this.#message = undefined;
    return message;
  }
}

let foregroundCount = 0;
let foregroundTimer: NodeJS.Timeout | undefined;

/** Keeps the process alive until the work has ended. Nothing else in this package does. */
export async function inForeground<T>(work: Promise<T>): Promise<T> {
  if (foregroundCount++ === 0) foregroundTimer = setInterval(() => {}, TIMER_MAX_MS);
  try {
    return await work;
  } finally {
    if (--foregroundCount === 0) clearInterval(foregroundTimer);
  }
}

export function hasForegroundWork(): boolean {
  return foregroundCount > 0;
}

class RootContext extends AsyncResource {
  /** Without this, Jest reports an open handle. */
  hasRef(): boolean {
    return false;
  }
}

const rootContext = new RootContext("tenure");

/** Starts lasting work outside the caller's asynchronous context, whose trace it would otherwise extend for ever. */
export function detach<T>(start: () => T): T {
  return rootContext.runInAsyncScope(start);
}
