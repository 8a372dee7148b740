import net from "node:net";
import tls from "node:tls";
import { type HttpResponse, parseResponse } from "./response.js";
import type { Task } from "./task.js";

/** All sockets read into it, and each copies its bytes at once. That avoids the cost of streams. */
const buffer = Buffer.alloc(64 * 1024);

/** HTTP/1.1 on one socket, which does not keep the process alive. `node:http` needs far more processor time. */
export class Connection {
  /** The result of the current request. After an error, the socket is destroyed. */
  outcome: HttpResponse | Error | undefined;
  readonly socket: net.Socket & { authorizationError?: unknown };
  #task: Task | undefined;
  #input = "";

  constructor(url: URL, options: tls.ConnectionOptions, onConnect: () => void) {
    const isTls = url.protocol === "https:";
    const host = url.hostname.replace(/^\[|\]$/g, "");
    const onread = { buffer, callback: (bytes: number) => this.#receive(buffer.toString("latin1", 0, bytes), false) };
    const target = { host, port: Number(url.port || (isTls ? 443 : 80)), onread };
    const secure = { servername: net.isIP(host) ? undefined : host, ...options, ...target };
    this.socket = (isTls ? tls.connect(secure, onConnect) : net.connect(target, onConnect)).setNoDelay().unref();
    // If a host has several addresses, Node reports all failures in one error without a message.
    this.socket.on("error", (error) => this.#finish(error instanceof AggregateError ? error.errors[0] : error));
    this.socket.on("end", () => this.#receive("", true));
  }

  /** Wakes the task when there is an outcome. */
  send(request: string, task: Task): void {
    this.outcome = undefined;
    this.#task = task;
    this.#input = "";
    this.socket.write(request);
  }

  /** Returns true, so that the socket goes on reading. */
  #receive(data: string, hasEnded: boolean): true {
    try {
      this.#input += data;
      const response = this.outcome ? undefined : parseResponse(this.#input, hasEnded);
      // Bytes without a request also end the connection.
      if (response || hasEnded || this.outcome) this.#finish(response ?? new Error("the connection was closed"));
    } catch (error) {
      this.#finish(error as Error);
    }
    return true;
  }

  #finish(outcome: HttpResponse | Error): void {
    if (outcome instanceof Error || !outcome.isReusable) this.socket.destroy();
    this.outcome ??= outcome;
    this.#task?.wake();
  }
}
