// Types of the timeline, for the type checker; the server does not serve this file.

/** In milliseconds since 1970. */
export interface Interval {
  from: number;
  to: number;
}

/** What the user has chosen to see, in milliseconds. Without `to`, it follows the present. */
export interface TimeRange {
  to?: number;
  duration: number;
}

export interface Filter {
  prefix?: string | null;
  name?: string | null;
  search?: string | null;
}

export interface Activity {
  /** Seconds. */
  step: number;
  grants: number[];
  waiters: number[];
  longest_wait: number[];
}

interface SpanFacts {
  kind: "grant" | "wait";
  /** The server has merged this many short spans. */
  count?: number;
  token?: number;
  owner?: string;
  session?: string;
  note?: string;
  under?: string;
  ended?: "released" | "expired" | "session_ended" | "broken" | "handed_over" | "granted" | "left";
  by?: string;
  reason?: string;
  standby?: boolean;
  run?: { outcome: "finished" | "failed" | "stopped"; exit_status?: number };
}

interface ActionFacts {
  action: "recalled" | "opened" | "resized";
  by?: string;
  reason?: string;
}

interface LaneFacts {
  name: string;
  purpose?: "election" | "job";
  truncated?: boolean;
}

export interface SpanResponse extends SpanFacts {
  start: string;
  end: string | null;
}

export interface LaneResponse extends LaneFacts {
  spans: SpanResponse[];
  actions: (ActionFacts & { at: string })[];
}

/** The response of `GET /v1/timeline`. */
export interface TimelineResponse {
  from: string;
  to: string;
  now: string;
  changes_since: string;
  more: boolean;
  lanes: LaneResponse[];
  activity: Activity;
}

/** A grant or a wait. */
export interface Span extends SpanFacts, Interval {
  /** The same in every response, except that a wait gets another one when it ends. */
  id: string;
  lock: string;
  purpose?: LaneFacts["purpose"];
  /** It has not ended, and `to` is the time of the response. */
  isOpen: boolean;
}

export interface Action extends ActionFacts {
  lock: string;
  at: number;
}

export interface Lane extends LaneFacts {
  spans: Span[];
  actions: Action[];
  /** The next lane towards the root of its wait chain. */
  blocker?: string;
}

export interface Timeline extends Interval {
  now: number;
  /** It reaches to the present, although `to` is earlier than `now` by the time of the read. */
  isPresent: boolean;
  changesSince: number;
  hasMore: boolean;
  lanes: Lane[];
  activity: Activity;
}

/** How a holder depends on a wait: it waits itself, a command under its lock does, or another task of its session. */
export type Link = "own" | "nested" | "nested_in_shared" | "session";

/** A holder that blocks a wait. It is the root, unless it has a next step. */
export interface Step {
  grant: Span;
  /** Why it does not proceed. */
  next?: { link: Link; wait: Span; step: Step };
}

/** A holder at the root of a wait, with the chain through which it blocked for the longest time. */
export interface Root {
  grant: Span;
  chain: Step;
  /** Every holder of the chain waited itself or through its own command. */
  isCertain: boolean;
  blockedMs: number;
}

export interface BlockedWait {
  wait: Span;
  /** The blocked holders between the wait and the grant, beginning with that of the wait's lock. */
  through: Span[];
  isCertain: boolean;
  blockedMs: number;
}
