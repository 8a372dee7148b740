import type { Claim } from "./arguments.js";
import type { Holding, Nesting } from "./holding.js";
import type { Settings } from "./settings.js";
import type { View } from "./wire.js";

/** Where a client gets its locks: from servers, or in a caller's tests from memory. */
export interface Backend {
  readonly settings: Settings;
  /** Rejects when the controller is aborted. */
  acquire(claim: Claim, nesting: Nesting, controller: AbortController): Promise<Holding>;
  resume(claim: Claim, lease: string, controller: AbortController): Promise<Holding>;
  view(name: string, controller: AbortController): Promise<View>;
  /** Resolves when the lock may have changed since the view with this cursor. */
  waitForChange(name: string, cursor: string, controller: AbortController): Promise<void>;
  /** Frees all that the client has. Never rejects. */
  end(limitMs: number): Promise<void>;
  /** Stops renewing, and frees nothing. */
  abandon(): void;
}
