import type { Claim } from "./arguments.js";
import type { Holding, Nesting } from "./holding.js";
import type { Settings } from "./settings.js";
import type { OwnSignal } from "./signals.js";
import type { View } from "./wire.js";

/** Where a client gets its locks: from servers, or in a caller's tests from memory. */
export interface Backend {
  readonly settings: Settings;
  /** Rejects when the signal is aborted. */
  acquire(claim: Claim, nesting: Nesting, signal: OwnSignal): Promise<Holding>;
  resume(claim: Claim, lease: string, signal: OwnSignal): Promise<Holding>;
  view(name: string, signal: OwnSignal): Promise<View>;
  /** Resolves when the lock may have changed since the view with this cursor. */
  waitForChange(name: string, cursor: string, signal: OwnSignal): Promise<void>;
  /** Frees all that the client has. Never rejects. */
  end(limitMs: number): Promise<void>;
  /** Stops renewing, and frees nothing. */
  abandon(): void;
}
