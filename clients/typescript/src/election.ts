import type { LockOptions } from "./arguments.js";
import { type Block, runBlock } from "./blocks.js";
import { backoffMs } from "./clock.js";
import { type Holder, UnavailableError } from "./errors.js";
import { pause } from "./waiting.js";
import type { Work } from "./work.js";

export async function campaign(work: Work, name: string, block: Block<unknown>, options: LockOptions): Promise<void> {
  try {
    for (let terms = 0; await serveTerm(work, name, block, options); terms++) {
      await work.call([options.signal], (signal) => pause(backoffMs(terms), signal));
    }
  } catch (error) {
    if (!options.signal?.aborted && !work.isClosed) throw error;
  }
}

/** Returns whether to campaign again. A wait without limit outlasts each outage. */
async function serveTerm(work: Work, name: string, block: Block<unknown>, options: LockOptions): Promise<boolean> {
  const holding = await work.acquire(name, options, "candidate-");
  const { outers } = holding;
  try {
    await runBlock(holding, block, options.signal);
  } catch (error) {
    const { notice, loss } = holding;
    const { signal } = options;
    if (!notice && !loss && !signal?.aborted) throw error;
    const isCancellation = signal?.aborted && [error, (error as Error | null)?.cause].includes(signal.reason);
    if (error !== notice && error !== loss && !isCancellation)
      work.backend.settings.warn(`after its term, the leader of ${name} threw ${error}`);
  }
  // Each further term would be stopped at once.
  for (const outer of outers) if (outer.notice && !outer.isReleased) throw outer.notice;
  return Boolean(holding.notice ?? holding.loss);
}

export async function* followLeaders(
  work: Work,
  name: string,
  signal: AbortSignal | undefined,
): AsyncGenerator<Holder | null, void> {
  let last: Holder | null | undefined;
  let failures = 0;
  for (;;) {
    try {
      if (failures > 0) await work.call([signal], (signal) => pause(backoffMs(failures - 1), signal));
      const { holders, cursor } = await work.call([signal], (signal) => work.backend.view(name, signal));
      failures = 0;
      const leader = holders[0] ?? null;
      if (last === undefined || leader?.token !== last?.token || leader?.note !== last?.note) yield leader;
      last = leader;
      await work.call([signal], (signal) => work.backend.waitForChange(name, cursor, signal));
    } catch (error) {
      if (signal?.aborted || work.isClosed) return;
      if (!(error instanceof UnavailableError)) throw error;
      failures++;
    }
  }
}
