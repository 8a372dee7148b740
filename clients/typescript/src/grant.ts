import { demand, demandSignal, demandValue, isAtLeast } from "./arguments.js";
import { LockLostError } from "./errors.js";
import type { Holding } from "./holding.js";
import type { LockToken } from "./wire.js";

/** A lock that was acquired, or several. Release it in any case, also after a loss. */
export interface Grant extends AsyncDisposable {
  /** Of several locks, the first. */
  readonly name: string;
  /** `name` with the prefix of the URL. Give this to a guard: it is the same for all holders of the lock. */
  readonly fullName: string;
  /** The fencing token of `name`: each later grant of the lock has a higher one. */
  readonly token: number;
  /** The token of each lock, by its name. */
  readonly tokens: Readonly<Record<string, number>>;
  /** Milliseconds from the call to the grant. */
  readonly waited: number;
  /** Only in `once` with a cron expression: the time that the run is for. It can begin a little earlier, or much later. */
  readonly scheduledAt?: Date;
  /** False once the lock is lost or released. It reads the clock, and sends no request. */
  readonly isValid: boolean;
  /** The loss, if the lock was lost. It reads the clock. */
  readonly loss: LockLostError | undefined;
  /**
   * Aborted when the work must stop, with a `LockLostError`, and at the release. `aborted`, `reason` and
   * `throwIfAborted()` read the clock, so they are right in a blocked event loop, too.
   */
  readonly signal: AbortSignal;
  /** Like `signal`, but a release does not abort it. */
  readonly stopSignal: AbortSignal;
  /**
   * Frees the lock. A second call does nothing but wait for the first. `signal` ends only the wait for the response.
   * @throws {LockLostError} if the lock was lost before.
   * @throws {OutcomeUnknownError} after `connectTimeout` without a response. The release continues in the background.
   */
  release(options?: { signal?: AbortSignal }): Promise<void>;
  /**
   * Ends this grant without freeing the lock. Another process passes the result to `resume` within `goodFor`
   * milliseconds (60,000). The result is as secret as a key.
   */
  handOver(options?: { goodFor?: number }): Promise<string>;
  /** Like `release`, but only logs that a release is unconfirmed: the work before it was done under the lock. */
  [Symbol.asyncDispose](): Promise<void>;
}

const dropped = new FinalizationRegistry<Holding>(({ isReleased, name, issuer }) => {
  if (!isReleased)
    issuer.settings.warn(
      `the grant of ${name} was dropped without release(), so the lock can stay held while this process runs: call release(), or use withLock()`,
    );
});

/** @internal What a caller gets of a holding. Its logs show no lease. */
export class PublicGrant implements Grant {
  readonly name: string;
  readonly fullName: string;
  readonly token: number;
  readonly tokens: Readonly<Record<string, number>>;
  readonly waited: number;
  declare readonly scheduledAt?: Date;
  readonly #holding: Holding;

  constructor(holding: Holding) {
    this.name = holding.name;
    this.fullName = holding.issuer.settings.prefix.add(holding.name);
    this.tokens = byName(holding.locks);
    this.token = this.tokens[this.name] as number;
    this.waited = holding.waitedMs;
    if (holding.scheduledAt !== undefined) this.scheduledAt = new Date(holding.scheduledAt);
    this.#holding = holding;
  }

  static holdingOf(grant: Grant): Holding {
    demand(grant instanceof PublicGrant, "under must be a grant, such as the result of lock(), or null");
    return grant.#holding;
  }

  get isValid(): boolean {
    return this.#holding.isValid;
  }

  get loss(): LockLostError | undefined {
    return this.#holding.loss;
  }

  get signal(): AbortSignal {
    return this.#holding.signal;
  }

  get stopSignal(): AbortSignal {
    return this.#holding.stopSignal;
  }

  async release(options?: { signal?: AbortSignal }): Promise<void> {
    demandSignal(options?.signal, "signal");
    await this.#holding.release(options?.signal);
  }

  async handOver({ goodFor = 60_000 } = {}): Promise<string> {
    demandValue(isAtLeast(goodFor, 100), "goodFor must be at least 100 milliseconds", goodFor);
    const { lease, locks } = await this.#holding.handOver(goodFor);
    // The clients for Python and Rust read and write the same text.
    return JSON.stringify({ name: this.name, tokens: byName(locks), lease });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return releaseAfterWork(this.#holding);
  }
}

/** @internal Rejects only with a loss. */
export async function releaseAfterWork(holding: Holding, signal?: AbortSignal): Promise<void> {
  try {
    await holding.release(signal);
  } catch (error) {
    if (holding.loss && error instanceof LockLostError) throw error;
    if (!signal?.aborted) holding.issuer.settings.warn((error as Error).message);
  }
}

/** @internal */
export function parseHandle(handle: string): { names: string[]; lease: string } {
  try {
    const { name, tokens, lease } = JSON.parse(handle);
    if (typeof lease === "string") return { names: [name, ...Object.keys(tokens)], lease };
  } catch {
    // The error of the parser could show the lease.
  }
  throw new TypeError("handle must be the unchanged string that handOver() has returned");
}

/** @internal A grant without a block, which is reported if its caller drops it. */
export function toWatchedGrant(holding: Holding): Grant {
  const grant = new PublicGrant(holding);
  dropped.register(grant, holding, holding);
  void holding.finished.then(() => dropped.unregister(holding));
  return grant;
}

function byName(locks: LockToken[]): Record<string, number> {
  return Object.fromEntries(locks.map(({ name, token }) => [name, token]));
}
