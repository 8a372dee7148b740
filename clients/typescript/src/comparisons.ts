import { Holding } from "./holding.js";
import type { LockRequest } from "./request.js";
import type { Session } from "./session.js";
import { ThreadTask } from "./thread.js";
import { type Compared, type Comparison, calls, type Difference, type OpenRequest, type Outcome } from "./wire.js";

const PAGE_LOCKS_MAX = 256;

/**
 * Tells the server which requests of a session are open, so that it finds writes that its storage has lost. The server
 * cancels all others. So a number is open from its creation, and only `close` takes it off the list.
 */
export class Comparisons {
  readonly #session: Session;
  /** In the order of their numbers, each with its waiter or grant if it has one. */
  readonly #open = new Map<number, LockRequest | Holding | undefined>();
  readonly #thread: ThreadTask<Outcome<Compared>>;
  #lastNumber = 0;
  /** Of the last page. */
  #from = 0;
  #differences: Difference[] = [];
  /** Neither waits for the other, because the loop can be blocked and the thread can fail. */
  #inFlight: "loop" | "thread" | undefined;
  #hasSentLast = false;

  constructor(session: Session) {
    this.#session = session;
    this.#thread = new ThreadTask(session.settings.warn, (outcome) => this.#apply("thread", outcome));
  }

  open(): number {
    this.#open.set(++this.#lastNumber, undefined);
    return this.#lastNumber;
  }

  /** Does nothing if the request is closed. */
  update(number: number, subject: LockRequest | Holding | undefined): void {
    if (this.#open.has(number)) this.#open.set(number, subject);
  }

  /** Only after the server has refused the request for good, or has answered its release. */
  close(number: number): void {
    this.#open.delete(number);
  }

  send(): void {
    if (this.#inFlight === "loop") return;
    this.#inFlight = "loop";
    const { servers, opened } = this.#session;
    const comparison = this.#nextPage(this.#list());
    void servers.send(calls.compare(opened, comparison)).then((outcome) => this.#apply("loop", outcome));
  }

  /** The thread has no list of its own, which would cost each lock two messages. So blocked work must ask for its state. */
  sendInThread(sessionTask: number): void {
    if (this.#inFlight === "thread") return;
    this.#inFlight = "thread";
    // A blocked loop does not learn that a wait has ended.
    const comparison = this.#nextPage(this.#list().map(({ number, holds }) => ({ number, holds })));
    this.#thread.assign({ startAt: 0, comparison, opened: this.#session.opened, sessionTask });
  }

  /** Makes a server that has forgotten the session warn its operator. */
  sendLast(): void {
    if (this.#hasSentLast) return;
    this.#hasSentLast = true;
    void this.#session.servers.send(calls.compare(this.#session.opened, {}));
  }

  stop(): void {
    this.#thread.withdraw();
  }

  #list(): OpenRequest[] {
    return [...this.#open].reverse().map(([number, subject]) => this.#describe(number, subject));
  }

  #describe(number: number, subject: LockRequest | Holding | undefined): OpenRequest {
    if (subject instanceof Holding)
      return subject.isValid
        ? { number, holds: subject.serverLocks.map(({ name, token }) => ({ name, token })) }
        : { number };
    const { prefix } = this.#session.settings;
    return subject?.isWaiting ? { number, waits: subject.names.map((name) => prefix.add(name)) } : { number };
  }

  #nextPage(open: OpenRequest[]): Comparison {
    const page = choosePage(open, this.#from || this.#lastNumber + 1, this.#differences);
    this.#from = page.from;
    return page;
  }

  #apply(sender: "loop" | "thread", outcome: Outcome<Compared>): void {
    if (this.#inFlight === sender) this.#inFlight = undefined;
    if (outcome.kind === "rejected") this.#session.rejectRequestsIfTooOld(outcome);
    if (outcome.kind !== "done") return;
    const { differences, lost, released, repeat } = outcome.body;
    this.#differences = differences;
    for (const number of released) if (this.#open.get(number) instanceof Holding) this.update(number, undefined);
    for (const number of lost) {
      const subject = this.#open.get(number);
      if (subject instanceof Holding) subject.lose({ reason: "unknown" });
    }
    for (const number of repeat) {
      const subject = this.#open.get(number);
      if (!(subject instanceof Holding) && subject?.isWaiting) subject.news.put("changed");
    }
  }
}

/** `open` has the highest number first. */
export function choosePage(open: OpenRequest[], below: number, differences: Difference[]): Comparison {
  let from = 0;
  let lowest = below;
  let locks = 0;
  for (const { number, holds, waits } of open.filter(({ number }) => number < below)) {
    if (locks >= PAGE_LOCKS_MAX) {
      from = lowest;
      break;
    }
    lowest = number;
    locks += (holds ?? waits)?.length ?? 1;
  }
  const differing = new Set(differences.map(({ number }) => number));
  const requests = open.filter(({ number }) => (number >= from && number < below) || differing.has(number));
  return { requests, from, below, differences };
}
