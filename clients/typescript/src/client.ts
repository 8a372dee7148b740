import { AsyncLocalStorage } from "node:async_hooks";
import { Acquire, Service } from "./acquire.js";
import { demand, isAtLeast, type LockOptions, toClaim } from "./arguments.js";
import { backoffMs } from "./clock.js";
import { ClientClosedError, DeadlockError, LockHeldError } from "./errors.js";
import type { Grant } from "./grant.js";
import { type ClientOptions, readSettings } from "./settings.js";
import { onAbort, within } from "./task.js";

const CLOSE_MAX_MS = 5000;

/** Work under a lock. It must stop when the signal of the grant is aborted. */
export type Block<T> = (grant: Grant) => T | PromiseLike<T>;
/** The options of `once` and `lead`. */
export type JobOptions = Pick<LockOptions, "signal" | "note">;
/** The result of `once`. */
export type Run<T> = { ran: true; value: T } | { ran: false };

/**
 * A client of Tenure. All its locks share one session. Create one for each process.
 *
 * Pending calls keep the process alive; held locks do not. When the event loop is empty, the client frees its locks.
 */
export class Tenure implements AsyncDisposable {
  readonly #service: Service;
  /** The grants of the enclosing blocks, the innermost last. */
  readonly #blocks = new AsyncLocalStorage<Grant[]>();
  readonly #acquires = new Set<Acquire>();
  #isClosed = false;
  #closing: Promise<void> | undefined;

  /** Connects at the first lock. Throws a `TypeError` if a setting is wrong. */
  constructor(options: ClientOptions = {}) {
    this.#service = new Service(readSettings(options, process.env));
  }

  /**
   * Runs a block under a lock, and returns its result. Rejects as `lock` does.
   * @throws {LockLostError} if the lock was lost, unless the block has thrown an error of its own.
   */
  async withLock<T>(name: string, ...rest: [block: Block<T>] | [options: LockOptions, block: Block<T>]): Promise<T> {
    const [options, block] = rest.length === 1 ? [{}, ...rest] : rest;
    demand(typeof block === "function", "block must be a function");
    return this.#runBlock(await this.lock(name, options), block, options);
  }

  /**
   * Waits for a lock. Callers of one client get it in the order of their calls.
   * @throws {LockHeldError} if others still hold it after `wait`.
   * @throws {DeadlockError} if nested locks would wait for each other.
   * @throws {UnavailableError | OutcomeUnknownError} if no server responds until `connectTimeout` after the wait.
   */
  lock(name: string, options: LockOptions = {}): Promise<Grant> {
    return this.#acquire(name, options, "o-");
  }

  /** Like `lock`, but returns `null` at once if others hold the lock. */
  tryLock(name: string, options: Omit<LockOptions, "wait"> = {}): Promise<Grant | null> {
    return this.lock(name, { ...options, wait: 0 }).catch(nullIfHeld);
  }

  /**
   * Runs a block unless any program has begun it in the last 90 % of `every` milliseconds. A run that throws counts. It
   * is recorded as failed, or as stopped if the signal of its grant is aborted. A run that is in progress at
   * `close` is recorded as stopped.
   */
  async once<T>(name: string, every: number, block: Block<T>, options: JobOptions = {}): Promise<Run<T>> {
    demand(isAtLeast(every, 1), "every must be a positive number of milliseconds");
    demand(typeof block === "function", "block must be a function");
    // Schedulers can start a job a little early.
    const grant = await this.#acquire(name, { ...options, wait: 0, atLeast: 0.9 * every }, "once-").catch(nullIfHeld);
    if (!grant) return { ran: false };
    const note = options.note ?? this.#service.settings.note;
    const run = async () => {
      grant.setClosingNote(`stopped, client closed: ${note}`);
      try {
        return await block(grant);
      } catch (error) {
        const outcome = options.signal?.aborted || grant.loss ? "stopped, cancelled" : "failed";
        grant.setClosingNote(`${outcome}: ${note}`);
        await grant.tryToSetNote(`${outcome}: ${note}`);
        throw error;
      }
    };
    return { ran: true, value: await this.#runBlock(grant, run, options) };
  }

  /**
   * Runs a block each time this client is elected, and campaigns again after a loss or an outage. `note` is the value
   * that the leader announces. Resolves when the block returns while it still leads, when `signal` is aborted, and when
   * the client is closed. Rejects with a final error, or with what the block throws while it leads.
   */
  async lead(name: string, block: Block<unknown>, options: JobOptions = {}): Promise<void> {
    demand(typeof block === "function", "block must be a function");
    // A wait without limit outlasts each outage, so only a loss ends a round.
    for (let losses = 0; ; losses++) {
      let grant: Grant | undefined;
      try {
        grant = await this.#acquire(name, options, "candidate-");
        return void (await this.#runBlock(grant, block, options));
      } catch (error) {
        if (options.signal?.aborted || this.#isClosed) return;
        if (!grant?.loss) throw error;
        if (error !== grant.loss) this.#service.settings.warn(`after the loss of ${name}, its leader threw ${error}`);
      }
      await new Promise((resolve) => setTimeout(resolve, backoffMs(losses)));
    }
  }

  /** Rejects waiting calls, aborts the signals of all grants, and frees all locks. Takes 5 s at most. */
  async close(): Promise<void> {
    this.#isClosed = true;
    for (const acquire of this.#acquires) acquire.stop(new ClientClosedError("closed", "the client is closed"));
    this.#blocks.disable();
    this.#closing ??= this.#service.session?.close(CLOSE_MAX_MS);
    await this.#closing;
    this.#service.leave();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Work that has outlived its block is no longer inside it. */
  get #outerGrants(): Grant[] {
    return this.#blocks.getStore()?.filter((grant) => grant.isValid) ?? [];
  }

  async #acquire(name: string, options: LockOptions, ownerPrefix: string): Promise<Grant> {
    const outer = this.#outerGrants;
    // With the owner of the outer grant instead of `under`, concurrent tasks of one block would not exclude each other.
    const acquire = new Acquire(this.#service, toClaim(name, options, ownerPrefix, outer.at(-1)?.lease));
    if (this.#isClosed) throw new ClientClosedError("closed", "the client is closed");
    if (outer.some((grant) => grant.name === name)) {
      throw new DeadlockError([{ name, waits_for: name, note: this.#service.settings.note }]);
    }
    const unsubscribe = options.signal && onAbort(options.signal, () => acquire.stop(options.signal?.reason));
    this.#acquires.add(acquire);
    try {
      return await acquire.run();
    } finally {
      this.#acquires.delete(acquire);
      unsubscribe?.();
    }
  }

  async #runBlock<T>(grant: Grant, block: Block<T>, { signal }: JobOptions): Promise<T> {
    const unsubscribe = signal && onAbort(signal, () => grant.signal.aborted || grant.abort(signal.reason));
    const work = async () => (grant.isValid ? block(grant) : Promise.reject(grant.loss));
    try {
      const value = await within(Infinity, this.#blocks.run([...this.#outerGrants, grant], work));
      await grant[Symbol.asyncDispose]();
      return value;
    } catch (error) {
      await grant[Symbol.asyncDispose]().catch(() => {});
      // Functions of Node wrap the reason of their signal in an `AbortError`.
      throw grant.loss && error instanceof Error && error.cause === grant.loss ? grant.loss : error;
    } finally {
      unsubscribe?.();
    }
  }
}

function nullIfHeld(error: unknown): null {
  if (error instanceof LockHeldError) return null;
  throw error;
}
