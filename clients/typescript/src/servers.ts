import { backoffMs } from "./clock.js";
import { Connection } from "./connection.js";
import { isWithoutEffect, type Reply, toReply } from "./reply.js";
import type { Settings } from "./settings.js";
import type { Task } from "./task.js";

const RESPONSE_MAX_MS = 5500;
const IDLE_CONNECTIONS_MAX = 32;

/** How an attempt can end without a reply. `interrupted` says nothing about the server, and needs no pause. */
type Failure = "failed" | "interrupted" | "untrusted";

type Head = { start: string; end: string };

/** The addresses, and the connections to the current one. It never makes a request wait for a connection. */
export class Servers {
  /** How often the client has moved to the next address. */
  moves = 0;
  readonly #idle: Connection[] = [];
  /** The tasks whose requests a server holds back. */
  readonly #held = new Set<Task>();
  /** For each address, the text of a request before and after its path. */
  readonly #heads: Head[];
  #movesAtReply = 0;

  constructor(readonly settings: Settings) {
    this.#heads = settings.urls.map((url) => encodeHead(url, settings.headers));
  }

  /** Sends a request until it has a reply or the task stops. Returns nothing if no address is trusted. */
  async call(task: Task, path: string, body: object, holdMs = 0): Promise<Reply | undefined> {
    for (let failures = 0; ; ) {
      const outcome = await this.send(task, path, body, holdMs);
      if (typeof outcome === "object") return outcome;
      if (outcome === "interrupted") continue;
      if (++failures >= this.settings.urls.length && outcome === "untrusted" && task.effects === 0) return undefined;
      await task.until(() => false, backoffMs(failures - 1));
    }
  }

  /** One attempt, which moves if it fails. A request with a hold also ends at a move. */
  async send(task: Task, path: string, body: object, holdMs = 0): Promise<Reply | Failure> {
    const { moves, settings } = this;
    const index = moves % settings.urls.length;
    while (this.#idle.at(-1)?.socket.destroyed) this.#idle.pop();
    const idle = this.#idle.pop();
    const connection = idle ?? new Connection(settings.urls[index] as URL, settings.tls, () => task.effects++);
    const isMoved = () => holdMs > 0 && moves !== this.moves;
    if (idle) task.effects++;
    if (holdMs > 0) this.#held.add(task);
    try {
      connection.send(encodeRequest(this.#heads[index] as Head, path, JSON.stringify(body)), task);
      await task.until(() => connection.outcome !== undefined || isMoved(), holdMs + RESPONSE_MAX_MS);
    } finally {
      this.#held.delete(task);
      const isWanted = connection.outcome && moves === this.moves && this.#idle.length < IDLE_CONNECTIONS_MAX;
      if (isWanted) this.#idle.push(connection);
      else connection.socket.destroy();
    }
    const { outcome = new Error("no response in time") } = connection;
    // The server may have closed the idle connection just now.
    if (outcome instanceof Error && (connection.outcome ? idle : isMoved())) return "interrupted";
    const reply = outcome instanceof Error ? undefined : toReply(outcome);
    // Some proxies send 408 before they close an idle connection.
    if (idle && reply?.status === 408) {
      connection.socket.destroy();
      return "interrupted";
    }
    if (reply && isWithoutEffect(reply)) task.effects--;
    if (!reply || (reply.status >= 502 && reply.status <= 504)) {
      task.failure = outcome instanceof Error ? outcome : new Error(reply?.detail ?? `status ${outcome.status}`);
      this.move(moves, task.failure.message);
      return connection.socket.authorizationError ? "untrusted" : "failed";
    }
    this.#movesAtReply = this.moves;
    return reply;
  }

  /** `moves` is from when the request was sent, so that requests that fail together cause one move. */
  move(moves: number, cause: string): void {
    if (moves !== this.moves) return;
    const { urls, warn } = this.settings;
    if (moves === this.#movesAtReply + urls.length) warn(`no response from ${urls.join(", ")}: ${cause}`);
    this.leave();
  }

  /** Closes the connections to the current address: busy ones after their response, or at once if that is held back. */
  leave(): void {
    this.moves++;
    for (const connection of this.#idle.splice(0)) connection.socket.destroy();
    for (const task of this.#held) task.wake();
  }
}

function encodeHead(url: URL, headers: string): Head {
  const start = `POST ${url.pathname.replace(/\/+$/, "")}/v1/`;
  return { start, end: ` HTTP/1.1\r\nHost: ${url.host}\r\n${headers}\r\nContent-Length: ` };
}

function encodeRequest({ start, end }: Head, path: string, content: string): string {
  return `${start}${path}${end}${Buffer.byteLength(content)}\r\n\r\n${content}`;
}
