import { type CycleMember, DeadlockError, type Holder, LockHeldError, type Problem, RequestError } from "./errors.js";
import type { HttpResponse } from "./response.js";

/** The fields of a new session. A keep-alive has `valid_for`, too. */
export type Opened = { id: string; session: string; ttl: number; valid_for: number };

/** The status of a response, and the fields that this client reads. */
export interface Reply extends Problem, Partial<Opened> {
  status: number;
  lost?: (Problem & { name: string; token: number })[];
  lease?: string;
  locks?: { token: number }[];
  holders?: Holder[];
  cycle?: CycleMember[];
}

/** A body that is no JSON object comes from a proxy. With a status of success, it counts as 502. */
export function toReply({ status, body }: HttpResponse): Reply {
  try {
    if (body.startsWith("{")) {
      const reply: Reply = JSON.parse(body);
      reply.status = status;
      return reply;
    }
  } catch {}
  return { status: status < 300 ? 502 : status, detail: `status ${status} without a response of Tenure` };
}

/** A proxy can respond with 503 after it has passed a request on, so only the server's own 503 counts. */
export function isWithoutEffect({ status, code }: Reply): boolean {
  return code === "unavailable" || (status >= 300 && status < 500 && code !== "waiting");
}

/** An error without a code comes from a proxy. */
export function isFinalForRelease({ status, code }: Reply): boolean {
  return status < 300 || (code !== undefined && status !== 401 && status !== 429);
}

/** The error for a reply that is final and not what the request asked for. */
export function toError({ status, code = `http_${status}`, detail = code, holders = [], cycle = [] }: Reply): Error {
  if (code === "held" || code === "timed_out") return Object.assign(new LockHeldError(code, detail), { holders });
  return code === "deadlock" ? new DeadlockError(cycle) : new RequestError(code, detail);
}
