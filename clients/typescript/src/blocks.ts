import { AsyncLocalStorage } from "node:async_hooks";
import { types } from "node:util";
import { demand } from "./arguments.js";
import { type Grant, PublicGrant, releaseAfterWork } from "./grant.js";
import type { Holding } from "./holding.js";
import { onAbort } from "./signals.js";
import { CLEANUP_MAX_MS, inForeground } from "./waiting.js";

/** Work under a lock. It must stop when the signal of the grant is aborted. */
export type Block<T> = (grant: Grant) => T | PromiseLike<T>;

const enclosing = new AsyncLocalStorage<Holding[]>();
const frameNames = new WeakMap<Holding, string>();
let blocks = 0;

export function demandBlock(block: unknown): void {
  demand(
    typeof block === "function",
    "block must be a function that does the work under the lock, such as async () => {}",
  );
  demand(
    !types.isGeneratorFunction(block),
    "block must not be a generator, which would run after the lock is released: call lock() inside the generator",
  );
}

/** The grants of the running blocks that have started the caller, the innermost last. */
export function enclosingHoldings(): Holding[] {
  return enclosing.getStore()?.filter((holding) => !holding.isReleased) ?? [];
}

export function hasBlock(holding: Holding): boolean {
  return frameNames.has(holding);
}

/**
 * Whether a block certainly waits for the caller. `AsyncLocalStorage` cannot tell: it also reaches listeners and timers
 * that the block has only started. After an `await`, the stack trace lists the functions that await the caller.
 */
export function isAwaitedBy(holding: Holding): boolean {
  const { stackTraceLimit } = Error;
  // `Reflect` does not throw if the class is frozen.
  Reflect.set(Error, "stackTraceLimit", Infinity);
  const { prepareStackTrace } = Error;
  // Libraries for source maps would replace the names.
  Reflect.set(Error, "prepareStackTrace", (_: Error, sites: NodeJS.CallSite[]) =>
    sites.map((site) => site.getFunctionName()).join(),
  );
  const stack = String(new Error().stack);
  Reflect.set(Error, "prepareStackTrace", prepareStackTrace);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  const name = frameNames.get(holding);
  return name !== undefined && stack.includes(name);
}

/** Runs a block, and then releases its grant. */
export async function runBlock<T>(holding: Holding, block: Block<T>, signal: AbortSignal | undefined): Promise<T> {
  const unsubscribe = onAbort(signal, (reason) => holding.abort(reason));
  const release = () => releaseAfterWork(holding, signal?.aborted ? AbortSignal.timeout(CLEANUP_MAX_MS) : signal);
  try {
    if (holding.loss) throw holding.loss;
    const value = await inForeground(enclosing.run([...holding.outers, holding], nameFrame(holding, block)));
    if (types.isGeneratorObject(value)) {
      holding.issuer.settings.warn(
        `the function under the lock ${holding.name} has returned a generator, which will run without the lock: call lock() inside the generator`,
      );
    }
    await release();
    return value;
  } catch (error) {
    if (!holding.isReleased) await release().catch(() => {});
    // Functions of Node wrap the reason of their signal in an `AbortError`.
    throw holding.notice && (error as Error | null)?.cause === holding.notice ? holding.notice : error;
  } finally {
    unsubscribe();
  }
}

/** Wraps a block in a function that `isAwaitedBy` can find. */
function nameFrame<T>(holding: Holding, block: Block<T>): () => Promise<T> {
  const name = `tenure_${++blocks}_block`;
  frameNames.set(holding, name);
  return Object.defineProperty(async () => await block(new PublicGrant(holding)), "name", { value: name });
}
