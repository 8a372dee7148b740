import { demand, isAtLeast, type LockOptions } from "./arguments.js";
import { type Block, runBlock } from "./blocks.js";
import type { Grant } from "./grant.js";
import type { Work } from "./work.js";

/** The result of a block that may not have run. */
export type Run<T> = { ran: true; value: T } | { ran: false };

export async function runOnce<T>(
  work: Work,
  name: string,
  every: number,
  block: Block<T>,
  options: LockOptions,
): Promise<Run<T>> {
  demand(isAtLeast(every, 1), "every must be a positive number of milliseconds");
  // Schedulers can start a job a little early.
  const holding = await work.tryAcquire(name, { ...options, atLeast: 0.9 * every }, "once-");
  if (!holding) return { ran: false };
  const recordingFailure = async (grant: Grant) => {
    try {
      return await block(grant);
    } catch (error) {
      const stopped = work.isClosed ? "stopped, client closed" : "stopped, cancelled";
      const note = options.note ?? work.backend.settings.note;
      await holding.issuer.setNote(holding, `${grant.stopSignal.aborted ? stopped : "failed"}: ${note}`);
      throw error;
    }
  };
  return { ran: true, value: await runBlock(holding, recordingFailure, options.signal) };
}
