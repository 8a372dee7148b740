import { now } from "./clock.js";
import { retryDelayMs } from "./servers.js";
import type { Session } from "./session.js";
import { after, detach, Mailbox, pause } from "./waiting.js";
import { calls, HOLD_MS, type News, type Outcome } from "./wire.js";

/** How long a key may be refused before the waiters are told, because its file may be replaced late. */
const REFUSAL_MAX_MS = 10_000;
/** How long after its hold a request has until the client sends another. */
const LATE_MS = 1000;

/** The one long poll of a session, which reports grants, ended waits, losses and recalls. An idle session has none. */
export class NewsReader {
  readonly #session: Session;
  readonly #wakeup = new Mailbox<true>();
  #cursor: string;
  /** Whether a request is open that goes on after a move. */
  #hasLastingPoll = false;
  #running: AbortController | undefined;

  constructor(session: Session) {
    this.#session = session;
    this.#cursor = session.opened.cursor;
  }

  /** Must follow each new request or grant. */
  start(): void {
    this.#wakeup.put(true);
    if (this.#running) return;
    this.#running = new AbortController();
    const { signal } = this.#running;
    void detach(() => this.#read(signal));
  }

  stop(): void {
    this.#running?.abort();
    this.#running = undefined;
  }

  async #read(signal: AbortSignal): Promise<void> {
    let failures = 0;
    let refusedAt: number | undefined;
    while (!signal.aborted) {
      if (this.#session.isIdle) {
        refusedAt = undefined;
        await this.#wakeup.take(Infinity);
        continue;
      }
      const outcome = await this.#poll(signal);
      if (!outcome || signal.aborted) continue;
      if (outcome.kind === "done") {
        failures = 0;
        refusedAt = undefined;
        continue;
      }
      if (outcome.kind === "rejected") {
        this.#session.noteRejection(outcome.rejection);
        refusedAt ??= now();
        if (now() > refusedAt + REFUSAL_MAX_MS) this.#session.wakeRequests();
        // After the waking, whose message would replace this one.
        this.#session.rejectRequestsIfTooOld(outcome);
      } else if (outcome.isOverload) {
        // Only their own requests can bring the waiters their grants.
        this.#session.wakeRequests();
      }
      await pause(retryDelayMs(outcome.kind === "failed" ? outcome : {}, failures++));
    }
  }

  /**
   * Delivers the news of one request. Returns nothing at a move, and when the response is late. A late request goes on,
   * and so does one at a move, as its server may only be slow.
   */
  #poll(signal: AbortSignal): Promise<Outcome<News> | undefined> {
    const { servers, opened } = this.#session;
    const isLasting = !this.#hasLastingPoll;
    this.#hasLastingPoll = true;
    return new Promise((resolve) => {
      const onMove = isLasting ? () => resolve(undefined) : undefined;
      const cancelTimer = after(HOLD_MS + LATE_MS, () => resolve(undefined));
      void servers.send({ ...calls.wait(opened, this.#cursor), onMove }, signal).then((outcome) => {
        cancelTimer();
        if (isLasting) this.#hasLastingPoll = false;
        if (outcome.kind === "done" && !signal.aborted) this.#deliver(outcome.body);
        resolve(outcome);
      });
    });
  }

  #deliver(news: News): void {
    const { requests } = this.#session;
    this.#cursor = news.cursor;
    this.#session.applyNotices(news);
    if (news.resync) this.#session.wakeRequests();
    for (const { owner } of news.changed ?? []) requests.get(owner)?.news.put("changed");
    for (const granted of news.granted) requests.get(granted.owner)?.news.put({ kind: "done", body: granted });
  }
}
