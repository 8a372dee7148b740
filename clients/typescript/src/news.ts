import { now } from "./clock.js";
import { retryDelayMs } from "./servers.js";
import type { Session } from "./session.js";
import { detach, pause } from "./waiting.js";
import { calls, lacksRoute, type News } from "./wire.js";

/** How long a key may be refused before the waiters are told, because its file may be replaced late. */
const REFUSAL_MAX_MS = 10_000;

/** The one long poll of a session, which reports grants, ended waits, losses and recalls. */
export class NewsReader {
  readonly #session: Session;
  #cursor: string | undefined;
  #running: AbortController | undefined;

  constructor(session: Session) {
    this.#session = session;
    this.#cursor = session.opened.cursor;
  }

  /** False with an older server, where each waiter holds a request of its own. */
  get isSupported(): boolean {
    return this.#cursor !== undefined;
  }

  start(): void {
    if (this.#running) return;
    this.#running = new AbortController();
    const { signal } = this.#running;
    void detach(() => this.#read(signal));
  }

  stop(): void {
    this.#running?.abort();
    this.#running = undefined;
  }

  markUnsupported(): void {
    this.#cursor = undefined;
    this.stop();
    this.#session.wakeRequests();
  }

  async #read(signal: AbortSignal): Promise<void> {
    let failures = 0;
    let refusedAt: number | undefined;
    while (this.#cursor !== undefined && !signal.aborted) {
      const outcome = await this.#session.servers.send(calls.wait(this.#session.opened, this.#cursor), signal);
      if (signal.aborted) return;
      if (lacksRoute(outcome)) return this.markUnsupported();
      if (outcome.kind === "done") {
        failures = 0;
        refusedAt = undefined;
        this.#deliver(outcome.body);
        continue;
      }
      if (outcome.kind === "rejected") {
        this.#session.noteRejection(outcome.rejection);
        refusedAt ??= now();
        if (now() > refusedAt + REFUSAL_MAX_MS) this.#session.wakeRequests();
      }
      await pause(retryDelayMs(outcome.kind === "failed" ? outcome : {}, failures++));
    }
  }

  #deliver(news: News): void {
    const { requests } = this.#session;
    this.#cursor = news.cursor;
    this.#session.applyNotices(news);
    if (news.resync) this.#session.wakeRequests();
    for (const { owner } of news.changed ?? []) requests.get(owner)?.news.put("changed");
    for (const granted of news.granted) requests.get(granted.owner)?.news.put(granted);
  }
}
