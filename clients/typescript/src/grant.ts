import { NOTE_BYTES_MAX } from "./arguments.js";
import { LockLostError, OutcomeUnknownError, type Problem, TenureError } from "./errors.js";
import { toError } from "./reply.js";
import type { Session } from "./session.js";
import { Task, within } from "./task.js";

/** Short, because the release waits for it. */
const SET_NOTE_MAX_MS = 2000;

/** A lock that was acquired. Release it in any case, also after a loss. */
export class Grant implements AsyncDisposable {
  readonly name: string;
  /** The fencing token: each later grant of the lock has a higher one. */
  readonly token: number;
  readonly #lease: string;
  readonly #session: Session;
  #controller: AbortController | undefined;
  #loss: LockLostError | undefined;
  #release: Promise<void> | undefined;

  /** @internal */
  constructor(name: string, token: number, lease: string, session: Session) {
    this.name = name;
    this.token = token;
    this.#lease = lease;
    this.#session = session;
    session.grants.add(this);
  }

  /** False once the lock is lost or released. It reads the clock, and sends no request. */
  get isValid(): boolean {
    return this.#session.grants.has(this) && this.#session.check();
  }

  /** The loss, if the lock was lost. It reads the clock. */
  get loss(): LockLostError | undefined {
    return this.isValid ? undefined : this.#loss;
  }

  /**
   * Aborted when the lock is lost, with a `LockLostError`, or released. `aborted`, `reason` and `throwIfAborted()` read
   * the clock, so they are right after a blocked event loop, too.
   */
  get signal(): AbortSignal {
    this.#controller ??= createController(() => this.isValid);
    if (!this.isValid) this.abort();
    return this.#controller.signal;
  }

  /** @internal A getter, so that logs of a grant do not show it. */
  get lease(): string {
    return this.#lease;
  }

  /**
   * Frees the lock. A second call does nothing but wait for the first.
   * @throws {LockLostError} if the lock was lost before.
   * @throws {OutcomeUnknownError} after `connectTimeout` without a response. The release continues in the background.
   */
  release(): Promise<void> {
    if (this.#release) return this.#release.catch(() => {});
    this.#release = this.#free();
    this.abort();
    return this.#release;
  }

  /** Like `release`, but only logs that a release is unconfirmed: the work before it was done under the lock. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.release().catch((error) => {
      if (error instanceof LockLostError) throw error;
      this.#session.servers.settings.warn(error.message);
    });
  }

  /** @internal Shortens a long note. Also tries after a loss, as the server may still have the grant. Never rejects. */
  async tryToSetNote(note: string, limitMs = SET_NOTE_MAX_MS): Promise<void> {
    if (this.#session.ending) return;
    const { read } = new TextEncoder().encodeInto(note, new Uint8Array(NOTE_BYTES_MAX));
    const [task, { servers, noteGate }] = [new Task(), this.#session];
    const body = { lease: this.#lease, note: note.slice(0, read) };
    const renewed = noteGate.enter(task).then(() => servers.call(task, "renew", body));
    await within<unknown>(limitMs, renewed, async () => task.stop(undefined)).catch(() => {});
    noteGate.leave(task);
  }

  /** @internal The note that it gets if the client is closed before the release. */
  setClosingNote(note: string): void {
    if (!this.#release) this.#session.closingNotes.set(this, note);
  }

  /** @internal The first loss counts, and none after the release. */
  lose(loss: Problem): void {
    if (!this.#session.grants.delete(this)) return;
    this.#loss = new LockLostError(this.name, loss);
    this.abort();
    if (loss.reason !== "closed") this.#session.servers.settings.warn(this.#loss.message);
  }

  /** @internal Aborts the signal, if there is one. That alone does not end the grant. */
  abort(reason?: unknown): void {
    this.#controller?.abort(reason ?? this.#loss ?? new TenureError("released", `the lock ${this.name} was released`));
  }

  async #free(): Promise<void> {
    const { loss } = this;
    this.#session.grants.delete(this);
    this.#session.closingNotes.delete(this);
    // By lease, because the server then reports a loss. It may also still have a grant that counts as lost here.
    const released = this.#session.release("release", { lease: this.#lease });
    if (loss) throw loss;
    const giveUp = () => Promise.reject(new OutcomeUnknownError("unknown", `${this.name} may not be released`));
    const reply = await within(this.#session.servers.settings.connectTimeout, released, giveUp);
    if (reply?.status === 410) this.#loss = new LockLostError(this.name, reply);
    if (reply && reply.status >= 300) throw this.#loss ?? toError(reply);
  }
}

/** A controller whose signal calls `update` before it tells its state. */
function createController(update: () => void): AbortController {
  const controller = new AbortController();
  for (const property of ["aborted", "reason", "throwIfAborted"]) {
    const get = () => {
      update();
      return Reflect.get(AbortSignal.prototype, property, controller.signal);
    };
    Object.defineProperty(controller.signal, property, { get });
  }
  return controller;
}
