import type { Problem } from "./errors.js";
import type { Holding } from "./holding.js";
import { type Granted, type LockToken, type Notices, tokensOf } from "./wire.js";

const EARLY_NOTICES_MAX = 10_000;

type Recall = Problem & { within: number };

/** Passes losses and recalls to their grants. It keeps those of unknown grants, whose response may be on its way. */
export class NoticeRouter {
  readonly #holdings = new Map<string, Holding>();
  readonly #early = new Map<string, Recall | "lost">();

  isLost(granted: Granted): boolean {
    return tokensOf(granted).some((lock) => this.#early.get(keyOf(lock)) === "lost");
  }

  subscribe(holding: Holding): void {
    for (const key of holding.serverLocks.map(keyOf)) {
      this.#holdings.set(key, holding);
      const notice = this.#early.get(key);
      if (typeof notice === "object") holding.recall(notice);
    }
  }

  unsubscribe(holding: Holding): void {
    // After a lost write, a later grant can have the same token.
    for (const key of holding.serverLocks.map(keyOf))
      if (this.#holdings.get(key) === holding) this.#holdings.delete(key);
  }

  publish({ lost, recalled }: Notices): void {
    for (const loss of lost ?? []) {
      const holding = this.#holdings.get(keyOf(loss));
      if (holding) holding.lose(loss);
      else this.#keep(keyOf(loss), "lost");
    }
    for (const notice of recalled ?? []) {
      const recall = { by: notice.by, why: notice.reason, within: notice.within * 1000 };
      const holding = this.#holdings.get(keyOf(notice));
      if (holding) holding.recall(recall);
      else this.#keep(keyOf(notice), recall);
    }
  }

  #keep(key: string, notice: Recall | "lost"): void {
    if (this.#early.get(key) !== "lost") this.#early.set(key, notice);
    if (this.#early.size > EARLY_NOTICES_MAX) this.#early.delete(this.#early.keys().next().value as string);
  }
}

function keyOf({ name, token }: LockToken): string {
  return `${token} ${name}`;
}
