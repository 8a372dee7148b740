import {
  demand,
  demandName,
  demandSignal,
  demandValue,
  isAtLeast,
  type LockOptions,
  type Names,
  type ScheduleOptions,
  toClaim,
} from "./arguments.js";
import type { Backend } from "./backend.js";
import { type Block, demandBlock, runBlock } from "./blocks.js";
import { now } from "./clock.js";
import { campaign, followLeaders } from "./election.js";
import type { Holder } from "./errors.js";
import { type Grant, parseHandle, toWatchedGrant } from "./grant.js";
import { recognizeInAllCopies } from "./instances.js";
import { type Run, runOnce } from "./once.js";
import { RemoteBackend } from "./remote.js";
import { type ClientOptions, readSettings } from "./settings.js";
import { Work } from "./work.js";

/** The options of `once` and `lead`. */
export type JobOptions = Pick<LockOptions, "signal" | "note" | "atMost" | "lockDelay" | "under">;
export type OnceOptions = JobOptions & ScheduleOptions;
export type TryOptions = Omit<LockOptions, "wait">;
export type ReadOptions = Pick<LockOptions, "signal">;

export interface CloseOptions {
  /** The limit of the whole call, in milliseconds. Default: 10,000. */
  timeout?: number;
  /** Ends the call as `timeout` does. */
  signal?: AbortSignal;
}

/** The methods of a client, as a type that a stub can have. */
export type Locks = Pick<Tenure, keyof Tenure>;

type BlockOrOptions<T> = Block<T> | LockOptions | undefined;

const droppedClients = new FinalizationRegistry<RemoteBackend>(({ opener }) => opener.session?.endIfUnused());

/**
 * A client of Tenure. Its locks share one session, except those of jobs. Create one for each process.
 *
 * Pending calls and blocks keep the process alive; held grants do not.
 */
export class Tenure implements AsyncDisposable {
  readonly #work: Work;

  /** Connects at the first lock. Throws a `TypeError` if a setting is wrong. */
  constructor(options?: ClientOptions);
  /** @internal */
  constructor(options: ClientOptions, backend: Backend);
  constructor(options: ClientOptions = {}, backend: Backend = new RemoteBackend(readSettings(options, process.env))) {
    this.#work = new Work(backend);
    if (backend instanceof RemoteBackend) droppedClients.register(this, backend);
  }

  /**
   * Runs a block under a lock, or under several, and returns its result. Rejects as `lock` does.
   * @throws {LockLostError} if the lock was lost, unless the block has thrown an error of its own.
   */
  withLock<T>(name: Names, block: Block<T>, options?: LockOptions): Promise<T>;
  withLock<T>(name: Names, options: LockOptions | undefined, block: Block<T>): Promise<T>;
  async withLock<T>(name: Names, first: BlockOrOptions<T>, second?: BlockOrOptions<T>): Promise<T> {
    const [block, options] = sortArguments(first, second);
    return await runBlock(await this.#work.acquire(name, options, "o-"), block, options.signal);
  }

  /** Like `withLock`, but does not run the block if others hold the lock. */
  tryWithLock<T>(name: Names, block: Block<T>, options?: TryOptions): Promise<Run<T>>;
  tryWithLock<T>(name: Names, options: TryOptions | undefined, block: Block<T>): Promise<Run<T>>;
  async tryWithLock<T>(name: Names, first: BlockOrOptions<T>, second?: BlockOrOptions<T>): Promise<Run<T>> {
    const [block, options] = sortArguments(first, second);
    const holding = await this.#work.tryAcquire(name, options, "o-");
    return holding ? { ran: true, value: await runBlock(holding, block, options.signal) } : { ran: false };
  }

  /**
   * Waits for a lock, or for all of several. Callers of one client get it in the order of their calls.
   * @throws {LockHeldError} if others still hold it after `wait`.
   * @throws {DeadlockError} if nested locks would wait for each other.
   * @throws {UnavailableError | OutcomeUnknownError} if no server responds until a second after the wait.
   */
  async lock(name: Names, options: LockOptions = {}): Promise<Grant> {
    return toWatchedGrant(await this.#work.acquire(name, options, "o-"));
  }

  /** Like `lock`, but returns `null` at once if others hold the lock. */
  async tryLock(name: Names, options: TryOptions = {}): Promise<Grant | null> {
    const holding = await this.#work.tryAcquire(name, options, "o-");
    return holding && toWatchedGrant(holding);
  }

  /**
   * Takes over the result of `handOver`, with new tokens.
   * @throws {LockLostError} if the handle has expired or was used.
   */
  async resume(handle: string, options: Pick<LockOptions, "signal" | "atMost"> = {}): Promise<Grant> {
    const { names, lease } = parseHandle(handle);
    const claim = toClaim(names, options, "o-");
    const calledAt = now();
    const holding = await this.#work.call([options.signal], (signal) =>
      this.#work.backend.resume(claim, lease, signal),
    );
    holding.waitedMs = now() - calledAt;
    return toWatchedGrant(this.#work.track(holding));
  }

  /**
   * Runs a block if the job is due: once in each period of a cron expression, or after 90 % of an interval in
   * milliseconds. A run that throws counts. It is recorded as failed, with the class of the error but not its message,
   * or as stopped if the signal of its grant is aborted. The call can wait for another run to end: for `startWait`, and
   * until the end of the period at most.
   *
   * If the block releases its grant, the run has finished at that moment. After `handOver`, no outcome is reported.
   */
  once<T>(name: string, schedule: number | string, options: OnceOptions | undefined, block: Block<T>): Promise<Run<T>>;
  once<T>(name: string, schedule: number | string, block: Block<T>, options?: OnceOptions): Promise<Run<T>>;
  async once<T>(
    name: string,
    schedule: number | string,
    first: BlockOrOptions<T>,
    second?: BlockOrOptions<T>,
  ): Promise<Run<T>> {
    demandName(name);
    return await runOnce(this.#work, name, schedule, ...sortArguments(first, second));
  }

  /**
   * Runs a block each time this client is elected, and campaigns again after a loss or a recall. `note` is the value
   * that the leader announces. Resolves when the block returns while it still leads, when `signal` is aborted, and when
   * the client is closed. Rejects with a final error, or with what the block throws while it leads.
   */
  lead(name: string, options: JobOptions | undefined, block: Block<unknown>): Promise<void>;
  lead(name: string, block: Block<unknown>, options?: JobOptions): Promise<void>;
  async lead(name: string, first: BlockOrOptions<unknown>, second?: BlockOrOptions<unknown>): Promise<void> {
    await campaign(this.#work, name, ...sortArguments(first, second));
  }

  /** The present holders of a lock; none if it is free. */
  async holders(name: string, { signal }: ReadOptions = {}): Promise<Holder[]> {
    demandName(name);
    demandSignal(signal, "signal");
    return (await this.#work.call([signal], (signal) => this.#work.backend.view(name, signal))).holders;
  }

  /** The present leader, whose `note` is the value that it announces. */
  async leader(name: string, options?: ReadOptions): Promise<Holder | null> {
    return (await this.holders(name, options))[0] ?? null;
  }

  /** The leader now and after each change, until `signal` is aborted or the client is closed. It can skip short terms. */
  leaders(name: string, { signal }: ReadOptions = {}): AsyncGenerator<Holder | null, void> {
    demandName(name);
    demandSignal(signal, "signal");
    return followLeaders(this.#work, name, signal);
  }

  /**
   * Rejects waiting calls, aborts the signals of all grants, and renews the grants until they are released. At its
   * limit it logs a warning, and leaves the rest to expire. Inside a block, it does not wait for that block.
   */
  async close(options?: CloseOptions): Promise<void> {
    const { timeout = 10_000, signal } = options ?? {};
    demandValue(timeout === Infinity || isAtLeast(timeout, 0), "timeout must be 0 or more milliseconds", timeout);
    demandSignal(signal, "signal");
    await this.#work.close(timeout, signal);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** Options can come before or after a block. */
function sortArguments<T>(first: BlockOrOptions<T>, second: BlockOrOptions<T>): [Block<T>, LockOptions] {
  const [block, options = {}] = typeof first === "function" ? [first, second] : [second, first];
  demandBlock(block);
  demand(typeof options === "object" && options, "options must be an object such as { signal }");
  return [block as Block<T>, options];
}

recognizeInAllCopies({ Tenure });
