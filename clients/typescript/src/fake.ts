import { demand } from "./arguments.js";
import { Tenure } from "./client.js";
import type { Holding } from "./holding.js";
import { recognizeInAllCopies } from "./instances.js";
import { MemoryBackend } from "./memory.js";
import { type ClientOptions, readSettings } from "./settings.js";

/**
 * A client for tests, with its own locks in memory. It reads no variables, does not check cron expressions, and logs
 * nothing by default.
 */
export class FakeTenure extends Tenure {
  readonly #memory: MemoryBackend;

  constructor(options: Pick<ClientOptions, "logger" | "grace"> = {}) {
    const settings = readSettings({ logger: { warn() {} }, ...options, url: undefined, apiKey: "unused" }, {});
    const memory = new MemoryBackend(settings);
    super({}, memory);
    this.#memory = memory;
  }

  /** Takes a lock from its holders, and gives it to the next waiter. Throws if it is not held. */
  lose(name: string, reason = "broken"): void {
    for (const holding of this.#holdingsOf(name)) {
      holding.lose({ reason });
      void this.#memory.release(holding);
    }
  }

  /** Asks the holders of a lock to stop, as an operator can. Throws if it is not held. */
  recall(name: string, { within = 10_000, why = "test" } = {}): void {
    for (const holding of this.#holdingsOf(name)) holding.recall({ within, why, by: "test" });
  }

  #holdingsOf(name: string): Holding[] {
    const holdings = this.#memory.holdingsOf(name);
    demand(holdings.length > 0, `the lock ${name} is not held: acquire it before you call lose() or recall()`);
    return holdings;
  }
}

recognizeInAllCopies({ FakeTenure });
