/** The program of the renewal thread. The build bundles it into `generated/thread-source.ts`. */

import { writeSync } from "node:fs";
import { type MessagePort, workerData } from "node:worker_threads";
import { backoffMs, now } from "./clock.js";
import { KeepAlives } from "./keep-alives.js";
import { Servers } from "./servers.js";
import type { Cancel } from "./signals.js";
import type { Compare, Order, Release, Report } from "./thread.js";
import { after, inForeground } from "./waiting.js";
import { calls, type Opened } from "./wire.js";

const BLOCKED_WARNING_MS = 60_000;

const port: MessagePort = workerData.port;
const tasks = new Map<number, Cancel>();
const sessions = new Map<number, Servers>();

port.on("message", ({ id, task, sentAt, wallSentAt }: Order) => {
  tasks.get(id)?.();
  tasks.delete(id);
  sessions.delete(id);
  if (!task) return;
  // By how much the clock of the event loop is ahead of this thread's.
  const leadMs = sentAt + Math.max(Date.now() - wallSentAt, 0) - now();
  const startAt = task.startAt - leadMs;
  if ("comparison" in task) {
    void compare(id, task);
  } else if ("target" in task) {
    tasks.set(
      id,
      after(startAt - now(), () => release(task, 0)),
    );
  } else {
    const servers = new Servers(task.access, () => {});
    sessions.set(id, servers);
    tasks.set(id, renew(id, servers, task.opened, startAt, leadMs));
  }
});
// In Bun, a port does not keep its thread alive.
void inForeground(new Promise(() => {}));

function renew(id: number, servers: Servers, opened: Opened, startAt: number, leadMs: number): Cancel {
  const keepAlives = new KeepAlives(servers, opened, {
    onRenewal({ outcome, sentAt, receivedAt }) {
      const result = { outcome, sentAt: sentAt + leadMs, receivedAt: receivedAt + leadMs };
      port.postMessage({ id, result } satisfies Report);
    },
  });
  keepAlives.schedule(startAt);
  let cancelWarning = after(startAt - now(), () => {
    cancelWarning = after(BLOCKED_WARNING_MS, warnOfBlockedLoop);
  });
  return () => {
    cancelWarning();
    keepAlives.stop();
    servers.disconnect();
  };
}

async function release(task: Release, failures: number): Promise<void> {
  const { target, run, sessionTask } = task;
  const call = run ? calls.finishJob(run, { outcome: "stopped", detail: "at_most" }) : calls.release(target);
  const outcome = await sessions.get(sessionTask)?.send<object>(call);
  if (!outcome || outcome.kind === "done" || outcome.rejection?.status === 410) return;
  after(backoffMs(failures), () => release(task, failures + 1));
}

async function compare(id: number, { comparison, opened, sessionTask }: Compare): Promise<void> {
  const result = await sessions.get(sessionTask)?.send(calls.compare(opened, comparison));
  if (result) port.postMessage({ id, result } satisfies Report);
}

function warnOfBlockedLoop(): void {
  try {
    // The logger and `console` need the event loop.
    writeSync(
      2,
      "tenure: the event loop has been blocked for a minute, and this process still holds its locks: stop it if it hangs\n",
    );
  } catch {
    // Standard error is closed or full.
  }
}
