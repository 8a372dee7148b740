/**
 * The event loop's side of the renewal thread, which all clients share. The loop gives it tasks for a time shortly after
 * it will do them itself, and withdraws or postpones them when it does. So the thread acts only if the loop is blocked.
 */

import { runInNewContext } from "node:vm";
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from "node:worker_threads";
import { now } from "./clock.js";
import { THREAD_SOURCE } from "./generated/thread-source.js";
import type { Renewal } from "./keep-alives.js";
import type { Access, Warn } from "./settings.js";
import { detach } from "./waiting.js";
import type { Compared, Comparison, Opened, Outcome, RunId, Target } from "./wire.js";

const RESTART_DELAY_MS = 60_000;
/** Both threads must read the same wall clock, also if the tests of a caller replace `Date.now`. */
const SystemDate: DateConstructor = runInNewContext("Date");

/** The grant of a job has a `run`. */
export type Release = { target: Target; run: RunId | undefined; sessionTask: number };
export type Compare = { comparison: Comparison; opened: Opened; sessionTask: number };
/** Renew a session, release a lease of it, or send a comparison. All times in messages are by the clock of the event loop. */
export type Task = { startAt: number } & ({ opened: Opened; access: Access } | Release | Compare);
/** Without a task, it withdraws the one with this ID. */
export type Order = { id: number; task: Task | undefined; sentAt: number; wallSentAt: number };
type Result = Renewal | Outcome<Compared>;
export type Report = { id: number; result: Result };

const receivers = new Map<number, (result: Result) => void>();
let port: MessagePort | undefined;
let startedAt = -Infinity;
let lastId = 0;
let isReceiving = false;

export class ThreadTask<T extends Result = Renewal> {
  readonly id = ++lastId;
  readonly #warn: Warn;

  constructor(warn: Warn, receive?: (result: T) => void) {
    this.#warn = warn;
    if (receive) receivers.set(this.id, (result) => receive(result as T));
  }

  /** Replaces the previous task. */
  assign(task: Task): void {
    const fail = (error: unknown) =>
      this.#warn(
        `the worker thread of renewInThread has failed, so locks can expire if the event loop is blocked: ${error}`,
      );
    try {
      if (!port && now() > startedAt + RESTART_DELAY_MS) detach(() => startThread(fail));
      this.#post(task);
    } catch (error) {
      fail(error);
    }
  }

  withdraw(): void {
    receivers.delete(this.id);
    this.#post(undefined);
  }

  #post(task: Task | undefined): void {
    port?.postMessage({ id: this.id, task, sentAt: now(), wallSentAt: SystemDate.now() } satisfies Order);
  }
}

/** Delivers the reports of the thread, also while the event loop is blocked. Returns false if called by a receiver. */
export function receiveReports(): boolean {
  if (isReceiving) return false;
  isReceiving = true;
  try {
    for (;;) {
      const report: Report | undefined = port && receiveMessageOnPort(port)?.message;
      if (!report) return true;
      receivers.get(report.id)?.(report.result);
    }
  } finally {
    isReceiving = false;
  }
}

function startThread(fail: (error: unknown) => void): void {
  startedAt = now();
  const { port1, port2 } = new MessageChannel();
  // From text, because a bundler would not copy a file. Without the program's flags, which can load all its modules.
  const worker = new Worker(THREAD_SOURCE, {
    eval: true,
    execArgv: [],
    env: { ...process.env, NODE_OPTIONS: "" },
    workerData: { port: port2 },
    transferList: [port2],
  });
  worker.on("error", (error) => {
    port = undefined;
    fail(error);
  });
  worker.unref();
  port1.unref();
  port = port1;
}
