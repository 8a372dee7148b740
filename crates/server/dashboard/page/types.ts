// Types for the type checker; the server does not serve this file.
// Responses have the fields of `crates/api` that the page reads. Durations are seconds.

export interface Client {
  owner: string;
  session?: string | null;
  note: string | null;
}

export interface Claim extends Client {
  mode?: "exclusive" | "shared";
  weight?: number;
}

export interface Holder extends Claim {
  token: number;
  key: string;
  held_for: number;
  expires_in: number;
  recall?: { within: number; reason: string; by?: string };
}

export interface Waiter extends Claim {
  position: number;
  waited: number;
  wait_left: number;
  absent?: boolean;
  standby?: boolean;
  unlimited?: boolean;
  expected_in?: number | null;
}

export interface PastGrant extends Client {
  key?: string;
  token: number | null;
  waited: number;
  held: number;
  ended: string;
  ended_ago: number;
  at: string;
  by?: string;
  why?: string;
  run?: { outcome: "finished" | "failed" | "stopped"; exit_status?: number };
}

export interface Lock {
  name: string;
  kind: "plain" | "semaphore";
  permits: number;
  latest_token: number | null;
  opens_in: number;
  holders: Holder[];
  queue_length: number;
  queue: Waiter[];
  history: PastGrant[];
  purpose?: "election" | "job";
  standby?: number;
  longest_wait?: number;
  overdue?: boolean;
  last_run?: PastGrant;
}

export interface Folder {
  prefix: string;
  locks: number;
  held: number;
  waiters: number;
}

export type Entry = { lock: Lock; folder?: undefined } | { folder: Folder; lock?: undefined };

export interface Step {
  depth: number;
  lock: string;
  holder: Holder | null;
  waiter?: Client & { link: "own" | "nested" | "session" };
  state: "waits" | "root" | "repeated" | "free" | "unknown";
  more_holders?: number;
}

export interface Session {
  id: string;
  note: string | null;
  key: string;
  ttl: number;
  idle_for: number;
  expires_in: number;
  grants: { name: string; token: number }[];
  grant_count: number;
  waits: string[];
  wait_count: number;
  rows: number;
}

export interface Row {
  key: string;
  value: unknown;
  revision: number;
  topic: string | null;
  /** The session with which it ends. */
  bound?: string;
}

export interface Resource {
  kind: string;
  id: string;
  status: string;
  revision: number;
  value: unknown;
  previous: unknown;
  reason?: string;
  owner: string | null;
  note?: string;
  held_for?: number;
  orphaned: boolean;
}

export interface Consumer {
  consumer: string;
  cursor: string;
  state: "current" | "behind" | "expired" | "unknown";
  behind?: number;
}

/** The items of lists, by the field of the response that has them. Listed locks have no queue and no history. */
export interface Listed {
  locks: Lock;
  entries: Entry;
  sessions: Session;
  tables: { table: string; rows?: number | null };
  rows: Row;
  kinds: { kind: string; resources?: number };
  resources: Resource;
  consumers: Consumer;
  incidents: Incident;
  jobs: Job;
}

export interface LockChange extends Partial<Client> {
  kind: "lock";
  name: string;
  action: string;
  token?: number | null;
  by?: string | null;
  reason?: string;
  waited?: number;
  held?: number;
  under?: string;
}

export type Change = { at?: string } & (
  | LockChange
  | { kind: "row"; table: string; key: string; action: string; revision: number }
  | { kind: "resource"; resource: string; id: string; action: string; revision: number }
);

export interface Info {
  key: { name: string; roles: string[]; prefixes: string[] };
  name: string;
  version: string;
  node: number;
  store?: string | null;
  durability: string;
  changes_since: string;
  capabilities: Record<string, boolean>;
  warnings?: string[];
}

export interface Stats {
  locks: { held: number; waited: number };
  waiters: number;
  sessions: number;
  rows: number;
  rates: { grants: number; releases: number; expiries: number };
  oldest_wait: number;
}

export interface Member {
  id: number;
  peer: string | null;
  role: string;
  lag: number | null;
  last_seen: number | null;
}

export interface MemberVersion {
  id: number;
  version: string;
  format_version_max: number;
  format_version_allowed: number;
}

export interface Cluster {
  cluster: string | null;
  leader: number | null;
  term: number;
  changing?: boolean;
  members: Member[];
  format_version: number;
  versions: MemberVersion[];
}

export interface ServerStatus {
  info: Info;
  /** Absent if there is no cluster, or the key may not read it. */
  cluster?: Cluster;
  /** Why the server cannot serve requests. */
  unready?: string;
}

/** Content of an element. Strings become text; `false`, `null` and `undefined` are left out. */
export type Content = Node | string | false | null | undefined | Content[];

export interface ViewContext extends ServerStatus {
  query: URLSearchParams;
  /** Aborted when the view is no longer updated. */
  signal: AbortSignal;
}

export interface View {
  /** The entry of the navigation that it belongs to. */
  section: string;
  title(query: URLSearchParams): string;
  /** Form fields, named like parameters of the query. */
  filters?(query: URLSearchParams): Content;
  load(context: ViewContext): Promise<Content>;
}

export interface Incident extends Client {
  at: string;
  kind: string;
  name: string;
  ended: string;
  duration: number;
  token: number | null;
  by: string | null;
  reason: string | null;
  root: (Client & { lock: string; through: string[]; certain: boolean }) | null;
  blocked: number | null;
  limit_reached: boolean;
  count: number;
  run?: Pick<JobRun, "outcome" | "exit_status" | "host" | "detail">;
  missed?: number;
  more_runs?: boolean;
}

export interface Schedule {
  every?: number;
  schedule?: string;
  time_zone?: string;
}

export interface Job extends Schedule {
  name: string;
  state: string;
  runs: JobRun[];
  last_success?: string;
  missed: number;
  skipped: number;
  last_skip?: { at: string; host?: string };
  due_at: string;
  due_in: number;
  rerun_allowed: boolean;
  conflict?: Schedule & { host?: string };
}

export interface JobRun {
  token: number;
  kind: string;
  host?: string;
  scheduled_at?: string;
  started_at: string;
  duration: number;
  outcome: string;
  exit_status?: number;
  detail?: string;
  missed_before: number;
}
