/** The bodies of the HTTP API, and how to tell them from the responses of a proxy. Durations are seconds. */

import { type Job, NOTE_BYTES_MAX } from "./arguments.js";
import { type CycleMember, DeadlockError, type Holder, LockHeldError, type Problem, RequestError } from "./errors.js";

export type LockToken = { name: string; token: number };
export type Notices = { lost?: (LockToken & Problem)[]; recalled?: (LockToken & Problem & { within: number })[] };
export type Renewed = Notices & { valid_for: number; expires_in?: number; compare?: boolean };
export type Opened = Renewed & { id: string; session: string; ttl: number; cursor: string };
/** The grant of a release or renewal. */
export type Target = { lease: string; name: string | undefined };
export type Cancellation = { request_id: string; names: string[] };
export type Granted = { lease: string; owner: string } & (LockToken | { locks: LockToken[] });
export type News = Notices & { cursor: string; granted: Granted[]; changed?: { owner: string }[]; resync?: boolean };
export type OpenRequest = { number: number; holds?: LockToken[]; waits?: string[] };
export type Difference = { number: number; state: string };
export type Comparison = { requests: OpenRequest[]; from: number; below: number; differences: Difference[] };
export type Compared = { differences: Difference[]; lost: number[]; released: number[]; repeat: number[] };
export type View = { holders: Holder[]; cursor: string };
export type Released = { released: boolean };
export type Result<T> = { grant: T } | { release: T } | { error: Rejection };
export type Plan = { ttl: number; warning?: string; hold: number; needs_time_zone?: boolean };
export type Started = {
  started: boolean;
  grant?: Granted;
  scheduled_at?: string;
  warning?: string;
  retry_after?: number;
  continuation?: string;
};
/** Identifies the start of a job, and its run. */
export type RunId = { name: string; session: string; request_id: string };
export type RunEnd = { outcome: "finished" | "failed" | "stopped" | "not_begun"; detail?: string };

export interface Rejection extends Problem {
  status: number;
  code: string;
  holders?: Holder[];
  cycle?: CycleMember[];
  limit?: string;
  retry_after?: number;
}

/** An attempt that should be repeated. */
export interface Failure {
  kind: "failed";
  error: Error;
  mayBeExecuted: boolean;
  /** The pause before the next attempt, if the server is not at fault. Otherwise the client moves. */
  pauseMs?: number;
  /** The status of a response that is not Tenure's. */
  foreignStatus?: number;
  isUntrusted?: boolean;
  isConnectFailure?: boolean;
  isTimeout?: boolean;
  /** Tenure's own 503. */
  isAnswer?: boolean;
  isOverload?: boolean;
  /** The server is still executing this entry of a shared request. That is no outage. */
  isSlow?: boolean;
  /** Tenure's own 429. */
  rejection?: Rejection;
}

export type Rejected = { kind: "rejected"; rejection: Rejection };
export type Reply<T> = { kind: "done"; body: T } | Rejected;
export type Outcome<T> = Reply<T> | Failure;
export type HttpResponse = { kind: "response"; status: number; location: string | undefined; text: string };

/** A request below `/v1/`; without a body, a GET. */
export interface Call<T> {
  path: string;
  body?: object;
  headers?: Record<string, string>;
  /** How long the server may hold the response back. */
  holdMs?: number;
  isKeepAlive?: boolean;
  /** Its failure causes no move. */
  isOptional?: boolean;
  /** Called at a move, which otherwise ends a request that is held back. */
  onMove?: () => void;
  /** Only a server that is too old answers it with 404 or 405. */
  isAlwaysFound?: boolean;
  /** Only a server that is too old leaves this out of a success. */
  requiredField?: string;
  isSuccess(body: Partial<T>): boolean;
}

/** A request with a result for each entry. */
export interface SharedCall<T> extends Call<{ results: Result<T>[] }> {
  body: { session: string; requests: object[] };
}

export const HOLD_MS = 5000;
const hold = HOLD_MS / 1000;
const TOO_OLD: Rejected = {
  kind: "rejected",
  rejection: {
    status: 501,
    code: "not_supported",
    detail: "the server is too old for this client (upgrade the servers first)",
  },
};

export const calls = {
  open: (ttl: number, note: string): Call<Opened> => ({
    path: "sessions",
    body: { ttl, note },
    requiredField: "cursor",
    isSuccess: (body) => typeof body.session === "string" && typeof body.valid_for === "number",
  }),
  keepAlive: ({ id, session }: Opened): Call<Renewed> => ({
    path: `sessions/${id}/keepalive`,
    isKeepAlive: true,
    body: { session },
    isSuccess: (body) => typeof body.valid_for === "number",
  }),
  compare: ({ id, session }: Opened, comparison: Partial<Comparison>): Call<Compared> => ({
    path: `sessions/${id}/compare`,
    isAlwaysFound: true,
    isOptional: true,
    body: { session, ...comparison },
    isSuccess: ({ differences, lost, released, repeat }) =>
      [lost, released, repeat].every(Array.isArray) &&
      differences?.every(({ number }) => typeof number === "number") === true,
  }),
  end: ({ id, session }: Opened): Call<{ released: number }> => ({
    path: `sessions/${id}/end`,
    body: { session },
    isSuccess: (body) => typeof body.released === "number",
  }),
  wait: ({ id, session }: Opened, after: string): Call<News> => ({
    path: `sessions/${id}/wait`,
    isAlwaysFound: true,
    body: { session, after, hold },
    holdMs: HOLD_MS,
    isSuccess: (body) => typeof body.cursor === "string" && Array.isArray(body.granted),
  }),
  acquireMany: ({ id, session }: Opened, requests: object[], hasSeveralNames: boolean): SharedCall<Granted> => ({
    path: `sessions/${id}/acquire`,
    isAlwaysFound: true,
    body: { session, requests },
    headers: hasSeveralNames ? { "tenure-independent": "true" } : undefined,
    isSuccess: ({ results }) => hasResults(results, requests.length, isGranted),
  }),
  releaseMany: ({ id, session }: Opened, requests: (Target | Cancellation)[]): SharedCall<Released> => ({
    path: `sessions/${id}/release`,
    isAlwaysFound: true,
    body: { session, requests },
    isSuccess: ({ results }) => hasResults(results, requests.length, isReleased),
  }),
  release: (body: object): Call<Released> => ({
    path: "release",
    body,
    isSuccess: isReleased,
  }),
  renew: (target: Target, note?: string): Call<Renewed> => ({
    path: "renew",
    body: { ...target, note: note && cut(note, NOTE_BYTES_MAX) },
    isSuccess: (body) => typeof body.valid_for === "number",
  }),
  handOver: (name: string, body: object): Call<Granted> => ({
    path: `locks/${encodeURIComponent(name)}/hand_over`,
    body,
    isSuccess: isGranted,
  }),
  planJob: (name: string, job: Job): Call<Plan> => ({
    path: `jobs/${encodeURIComponent(name)}/plan`,
    isAlwaysFound: true,
    body: scheduleOf(job),
    requiredField: "hold",
    isSuccess: ({ ttl }) => typeof ttl === "number",
  }),
  startJob: ({ name, ...id }: RunId, { retries, hungAfter, rerun, ...job }: Job, fields: object): Call<Started> => ({
    path: `jobs/${encodeURIComponent(name)}/start`,
    isAlwaysFound: true,
    body: { ...id, ...scheduleOf(job), retries, hung_after: hungAfter && hungAfter / 1000, rerun, ...fields },
    isSuccess: ({ started, grant }) => (grant ? isGranted(grant) : started === false),
  }),
  finishJob: ({ name, ...id }: RunId, { outcome, detail }: RunEnd): Call<{ recorded: boolean }> => ({
    path: `jobs/${encodeURIComponent(name)}/finish`,
    body: { ...id, outcome, detail },
    isSuccess: ({ recorded }) => typeof recorded === "boolean",
  }),
  view: (name: string): Call<View> => ({
    path: `locks/${encodeURIComponent(name)}`,
    isSuccess: (body) => Array.isArray(body.holders),
  }),
  changes: (name: string, after: string): Call<{ changes: unknown[] }> => ({
    path: `changes?kind=lock&prefix=${encodeURIComponent(name)}&after=${encodeURIComponent(after)}&hold=${hold}`,
    holdMs: HOLD_MS,
    isSuccess: (body) => Array.isArray(body.changes),
  }),
};

function scheduleOf({ every, schedule, timeZone }: Job): object {
  return { every: every && every / 1000, schedule, time_zone: timeZone };
}

/** Also replaces halves of surrogate pairs, which the server rejects. */
function cut(text: string, bytesMax: number): string {
  const bytes = Buffer.alloc(bytesMax);
  return bytes.toString("utf8", 0, bytes.write(text));
}

function isGranted(body: Partial<Granted>): boolean {
  return typeof body.lease === "string" && tokensOf(body as Granted).every(({ token }) => typeof token === "number");
}

function isReleased({ released }: Partial<Released>): boolean {
  return typeof released === "boolean";
}

function hasResults<T>(results: Result<T>[] | undefined, count: number, isSuccess: (body: T) => boolean): boolean {
  const isValid = (result: Result<T>) => ("error" in result ? result.error.code : isSuccess(bodyOf(result)));
  return results?.length === count && results.every(isValid);
}

function bodyOf<T>(result: { grant: T } | { release: T }): T {
  return "grant" in result ? result.grant : result.release;
}

export function tokensOf(granted: Granted): LockToken[] {
  return "locks" in granted ? granted.locks : [granted];
}

export function interpret<T>({ status, location, text }: HttpResponse, call: Call<T>): Outcome<T> {
  try {
    const body = JSON.parse(text);
    if (status < 300 && call.isSuccess(body))
      return call.requiredField && body[call.requiredField] === undefined ? TOO_OLD : { kind: "done", body };
    if (status >= 400 && body.type.startsWith("urn:tenure:"))
      return call.isAlwaysFound && [404, 405].includes(status) ? TOO_OLD : interpretRejection({ ...body, status });
  } catch {
    // It is no JSON, or has another shape.
  }
  const error = new Error(
    `the response with status ${status} is not from a Tenure server${location ? ` (Location: ${location})` : ""}`,
  );
  return { kind: "failed", error, mayBeExecuted: true, foreignStatus: status };
}

export function interpretResult<T>(result: Result<T>): Outcome<T> {
  return "error" in result ? interpretRejection(result.error) : { kind: "done", body: bodyOf(result) };
}

function interpretRejection(rejection: Rejection): Outcome<never> {
  const { status, limit, reason, retry_after = 1 } = rejection;
  // No caller can add a field to a request.
  if (status === 400 && reason === "unknown") return TOO_OLD;
  if (status === 429 && limit === "requests_per_second") {
    // A pause of 0 would turn the backoff off.
    const pauseMs = Math.max(retry_after * 1000, 1);
    return { kind: "failed", error: toCause(rejection), mayBeExecuted: false, pauseMs, rejection };
  }
  if (status < 502) return { kind: "rejected", rejection };
  const isAnswer = status === 503;
  const [isOverload, isSlow] = [reason === "overloaded", reason === "slow"];
  return { kind: "failed", error: toCause(rejection), mayBeExecuted: !isAnswer, isAnswer, isOverload, isSlow };
}

/** Whether an attempt without a result may have been executed. */
export function isUnknown(outcome: Outcome<unknown>): boolean {
  if (outcome.kind === "failed") return outcome.mayBeExecuted;
  return outcome.kind === "rejected" && outcome.rejection.code === "bug";
}

/** Not by identity, because an outcome from the renewal thread is a copy. */
export function isTooOld(outcome: Outcome<unknown> | undefined): boolean {
  return outcome?.kind === "rejected" && outcome.rejection.detail === TOO_OLD.rejection.detail;
}

/** A rejection as the cause of another error. */
export function toCause({ status, code, detail = code }: Rejection): Error {
  return new RequestError(code, `status ${status}: ${detail}`);
}

export function toError({ code, detail = code, holders = [], cycle = [] }: Rejection): Error {
  if (code === "held" || code === "timed_out") return Object.assign(new LockHeldError(code, detail), { holders });
  return code === "deadlock" ? new DeadlockError(cycle) : new RequestError(code, detail);
}
