import { backoffMs, now } from "./clock.js";
import { Credentials } from "./credentials.js";
import { ExtraHeaders } from "./headers.js";
import { Route } from "./route.js";
import { type Access, type Address, isTransferable, type Warn } from "./settings.js";
import type { Signal } from "./signals.js";
import { type Call, type Failure, interpret, interpretResult, type Outcome, type SharedCall, toCause } from "./wire.js";

const SAME_WARNING_INTERVAL_MS = 60_000;
/** How long an unknown session explains why calls fail: longer than their pauses. */
const UNKNOWN_SESSION_AGE_MAX_MS = 5000;
const UNKNOWN_SESSION =
  "the server does not know this client's session: it has lost its data, or url (TENURE_URL) leads to servers that do not share their data";

/** Sends requests to the current address, and moves to the next after a failure. */
export class Servers {
  moves = 0;
  /** The number of unreleased grants, in all sessions. */
  grants = 0;
  /** When Tenure has last replied. */
  repliedAt: number | undefined;
  /** The cause of the last move, until Tenure replies. */
  outage: Error | undefined;
  readonly #access: Access;
  readonly #credentials: Credentials;
  readonly #headers: ExtraHeaders;
  readonly #warn: Warn;
  #route: Route | undefined;
  /** The last 503 of this outage, unless a connection to its address has failed since. */
  #answer: { address: Address; error: Error } | undefined;
  #movesAtReply = 0;
  #unknownSessionAt = -Infinity;
  #lastWarning: { message: string; at: number } | undefined;

  constructor(access: Access, warn: Warn) {
    this.#access = access;
    this.#credentials = new Credentials(access.secrets);
    this.#headers = new ExtraHeaders(access.headers, warn);
    this.#warn = warn;
  }

  /** The present state for another thread, with the current address first. */
  get transferable(): Access {
    const { secrets } = this.#credentials;
    return {
      addresses: this.#access.addresses.map((_, index) => this.#address(this.moves + index)),
      secrets: { ...secrets, tls: Object.fromEntries(Object.entries(secrets.tls).filter(isTransferable)) },
      headers: this.#headers.last ?? {},
    };
  }

  /** The likely reason why a call has reached its limit without a result. */
  get causeOfTimeout(): Error {
    const isSessionUnknown = now() < this.#unknownSessionAt + UNKNOWN_SESSION_AGE_MAX_MS;
    return this.outage ?? new Error(isSessionUnknown ? UNKNOWN_SESSION : "the server has not responded in time");
  }

  noteUnknownSession(): void {
    this.#unknownSessionAt = now();
    this.#warnOfOutage(UNKNOWN_SESSION);
  }

  /** One attempt. Never rejects. */
  async send<T>(call: Call<T>, signal?: Signal): Promise<Outcome<T>> {
    const extra = await this.#headers.read();
    if (!extra)
      return {
        kind: "failed",
        error: new Error("the function in the option headers has failed or is too slow"),
        mayBeExecuted: false,
      };
    const { moves } = this;
    const { key } = this.#credentials.secrets;
    // Node 20 is slow to add properties to an object that begins with a spread.
    const headers = {
      "user-agent": "tenure-typescript",
      accept: "application/json",
      "content-type": "application/json",
      ...extra,
      ...call.headers,
      ...(key && { authorization: `Bearer ${key}` }),
    };
    this.#route ??= new Route(this.#address(moves), this.#access.agent);
    const response = await this.#route.exchange(call, { headers, tls: this.#credentials.tls }, signal);
    const outcome = response.kind === "failed" ? response : interpret(response, call);
    const isRefused = response.kind === "response" && (response.status === 401 || response.status === 403);
    // It replaces 401 after many wrong keys from one address.
    const isLimited = outcome.kind === "rejected" && outcome.rejection.limit === "auth_failures";
    const hasNewKey = (isRefused || isLimited) && this.#credentials.replaceKey(key);
    if (outcome.kind === "failed") return this.#recordFailure(outcome, call, moves);
    this.repliedAt = now();
    this.outage = undefined;
    this.#answer = undefined;
    this.#movesAtReply = this.moves;
    if (outcome.kind === "done") this.#credentials.accept(key);
    if (outcome.kind === "done" || !hasNewKey) return outcome;
    return { kind: "failed", error: toCause(outcome.rejection), mayBeExecuted: false, pauseMs: 0 };
  }

  /** One attempt, with an outcome for each entry. */
  async sendShared<T>(call: SharedCall<T>): Promise<Outcome<T>[]> {
    const { moves } = this;
    const whole = await this.send(call);
    if (whole.kind !== "done") return call.body.requests.map(() => whole);
    const outcomes = whole.body.results.map(interpretResult);
    for (const outcome of outcomes) {
      if (outcome.kind === "failed") this.#recordFailure(outcome, call, moves);
    }
    return outcomes;
  }

  moveAfterLateKeepAlive(moves: number): void {
    this.#move(moves, this.#answer?.error ?? new Error("the response to a keep-alive is late"));
  }

  /** `moves` is from when the request was sent, so that requests that fail together cause one move. */
  #move(moves: number, cause: Error): void {
    if (moves !== this.moves) return;
    this.moves++;
    this.outage = cause;
    this.disconnect();
    this.#credentials.reloadTls();
    // The rest of a mistyped URL can contain a secret.
    const urls = this.#access.addresses.map(({ url }) => new URL(url).origin);
    if (moves === this.#movesAtReply + urls.length) {
      this.#warnOfOutage(`requests to ${urls.join(", ")} fail, and the client keeps trying: ${cause.message}`);
    }
  }

  disconnect(): void {
    this.#route?.leave();
    this.#route = undefined;
  }

  /** Moves if necessary. A failure to connect or a timeout gets the last answer as its error. */
  #recordFailure(failure: Failure, call: Call<unknown>, moves: number): Failure {
    const address = this.#address(moves);
    if (failure.isAnswer) this.#answer = { address, error: failure.error };
    // A late keep-alive may have caused the move already.
    if (failure.isAnswer && this.outage) this.outage = failure.error;
    if (failure.isConnectFailure && this.#answer?.address === address) this.#answer = undefined;
    const error = (failure.isConnectFailure || failure.isTimeout) && this.#answer ? this.#answer.error : failure.error;
    if (this.#mustMove(failure, call)) this.#move(moves, error);
    return { ...failure, error };
  }

  /** A holder stays at an overloaded server, which still renews its session but may refuse new connections. */
  #mustMove({ pauseMs, isOverload, isSlow }: Failure, { isKeepAlive, isOptional, holdMs }: Call<unknown>): boolean {
    if (isOptional) return false;
    if (!isOverload) return pauseMs === undefined && !isSlow;
    return isKeepAlive || (!holdMs && this.grants === 0);
  }

  /** While only some requests fail, each reply to another one looks like the end of an outage. */
  #warnOfOutage(message: string): void {
    if (message === this.#lastWarning?.message && now() < this.#lastWarning.at + SAME_WARNING_INTERVAL_MS) return;
    this.#lastWarning = { message, at: now() };
    this.#warn(message);
  }

  #address(moves: number): Address {
    const { addresses } = this.#access;
    return addresses[moves % addresses.length] as Address;
  }
}

/** The pause after a failure that follows so many others. */
export function retryDelayMs({ pauseMs }: Pick<Failure, "pauseMs">, failures: number): number {
  return pauseMs === 0 ? 0 : Math.max(pauseMs ?? 0, backoffMs(failures));
}
