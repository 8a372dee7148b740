import { type LockOptions, type ScheduleOptions, toJob } from "./arguments.js";
import { type Block, runBlock } from "./blocks.js";
import type { Grant } from "./grant.js";
import type { Work } from "./work.js";

/** The result of a block that may not have run. */
export type Run<T> = { ran: true; value: T } | { ran: false };

export async function runOnce<T>(
  work: Work,
  name: string,
  schedule: number | string,
  block: Block<T>,
  allOptions: LockOptions & ScheduleOptions,
): Promise<Run<T>> {
  const { timeZone, retries, hungAfter, overdueAfter, startWait, rerun, sessionTtl, ...options } = allOptions;
  const job = toJob(schedule, { timeZone, retries, hungAfter, overdueAfter, startWait, rerun, sessionTtl });
  const holding = await work.tryAcquire(name, options, "once-", job);
  if (!holding) return { ran: false };
  const recordingOutcome = async (grant: Grant) => {
    options.signal?.throwIfAborted();
    // Already now, because the block can release its grant.
    holding.setRunEnd({ outcome: "finished" });
    try {
      return await block(grant);
    } catch (error) {
      holding.setRunEnd(
        grant.stopSignal.aborted
          ? { outcome: "stopped", detail: work.isClosed ? "client closed" : "cancelled" }
          : { outcome: "failed", detail: classOf(error) },
      );
      throw error;
    }
  };
  return { ran: true, value: await runBlock(holding, recordingOutcome, options.signal) };
}

/** All that the server gets of an error, because its message and its own properties can contain a secret. */
function classOf(error: unknown): string {
  try {
    return String(Object.getPrototypeOf(error).constructor.name) || typeof error;
  } catch {
    return typeof error;
  }
}
