import { now } from "./clock.js";
import { RequestError, UnavailableError } from "./errors.js";
import { retryDelayMs, type Servers } from "./servers.js";
import { Session } from "./session.js";
import type { Settings } from "./settings.js";
import type { Signal } from "./signals.js";
import { detach, Mailbox, pause } from "./waiting.js";
import { calls, type Failure, toError } from "./wire.js";

/** How often each address is tried before a client that has never seen Tenure takes its settings for wrong. */
const FIRST_ROUNDS_MAX = 3;

type Caller = { signal: Signal; isCampaign: boolean };
/** Each caller makes its own error, which then has the caller's stack. */
type Opening = Session | (() => Error);

/** Opens one session for all callers that need it. */
export class SessionOpener {
  session: Session | undefined;
  /** Of the last attempt. */
  failure: Failure | undefined;
  /** Resolves when the attempts have ended. */
  running: Promise<void> | undefined;
  readonly #servers: Servers;
  readonly #settings: Settings;
  readonly #callers = new Map<Caller, Mailbox<Opening>>();

  constructor(servers: Servers, settings: Settings) {
    this.#servers = servers;
    this.#settings = settings;
  }

  async open(caller: Caller): Promise<Session> {
    if (this.session && !this.session.ending) return this.session;
    const mailbox = new Mailbox<Opening>();
    this.#callers.set(caller, mailbox);
    this.running ??= this.#run();
    try {
      const opening = await mailbox.take(Infinity, caller.signal);
      if (opening instanceof Session) return opening;
      throw opening?.();
    } finally {
      this.#callers.delete(caller);
    }
  }

  async #run(): Promise<void> {
    const { sessionTtl, note } = this.#settings;
    for (let failures = 0; this.#callers.size > 0; failures++) {
      const sentAt = now();
      const outcome = await this.#servers.send(calls.open(sessionTtl / 1000, note));
      this.failure = outcome.kind === "failed" ? outcome : undefined;
      if (outcome.kind === "done") {
        this.session = detach(() => new Session(this.#servers, this.#settings, outcome.body, sentAt));
        this.#answer(this.session);
      } else if (outcome.kind === "rejected") {
        this.#answer(() => toError(outcome.rejection));
      } else {
        const explain = explainWrongSettings(this.#servers, this.#settings, outcome, failures);
        if (explain) this.#answer(explain, (caller) => !caller.isCampaign);
        if (this.#callers.size > 0) await pause(retryDelayMs(outcome, failures));
      }
    }
    this.running = undefined;
  }

  #answer(opening: Opening, isAffected: (caller: Caller) => boolean = () => true): void {
    for (const [caller, mailbox] of this.#callers) {
      if (!isAffected(caller)) continue;
      this.#callers.delete(caller);
      mailbox.put(opening);
    }
  }
}

/** Returns nothing if a failure that follows so many others should be repeated. */
export function explainWrongSettings(
  { repliedAt }: Servers,
  { access }: Settings,
  { error: cause, isUntrusted, foreignStatus: status = 0 }: Failure,
  failures: number,
): (() => Error) | undefined {
  if (repliedAt !== undefined || failures < FIRST_ROUNDS_MAX * access.addresses.length) return undefined;
  if (isUntrusted)
    return () =>
      new UnavailableError(
        "unavailable",
        `the server's certificate is not trusted; check tls.ca (TENURE_CA) and the host in url (TENURE_URL): ${cause.message}`,
        { cause },
      );
  if (status < 300 || status >= 500 || status === 408 || status === 429) return undefined;
  return () => new RequestError(`http_${status}`, `${cause.message}; check url (TENURE_URL) and any proxy`);
}
