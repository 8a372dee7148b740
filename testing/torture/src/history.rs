//! The history: all calls of all clients, and the injected faults.
//!
//! It uses only the terms of the HTTP API, because the checker must not repeat the server's mistakes.
//! `testing/linearizability/history.go` reads these types as JSON.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The lock that some clients keep busy at one node.
pub const BUSY_LOCK: &str = "busy";

/// Microseconds since the history began. All nodes and clients run on one machine, so one monotonic clock measures them
/// all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Moment(pub u64);

/// A duration in microseconds.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Span(pub u64);

/// One call of a client to a node, and its outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The number of the client.
    pub client: u32,
    /// The id of the node.
    pub node: u64,
    /// When the request was sent.
    pub sent: Moment,
    /// When the response arrived, or the client stopped waiting for it.
    pub ended: Moment,
    /// What was requested.
    pub operation: Operation,
    /// The outcome.
    pub answer: Answer,
}

/// What a client requests. `request` identifies one logical request; a call that repeats it means the same request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the text of a variant tells of its fields")]
pub enum Operation {
    /// Acquire `weight` of the `permits` of a lock. The note is the request id, so that others see which request was granted.
    Acquire {
        lock: String,
        request: String,
        session: Option<String>,
        wait: Span,
        ttl: Span,
        permits: u32,
        weight: u32,
        route: Route,
    },
    /// Renew a grant.
    Renew { lock: String, token: u64 },
    /// Release a grant.
    Release { lock: String, token: u64 },
    /// Cancel a request, whatever its outcome was.
    Cancel { lock: String, request: String, session: Option<String> },
    /// Read the holders of a lock.
    Inspect { lock: String },
    /// Open a session.
    OpenSession { ttl: Span },
    /// Keep a session alive.
    KeepAlive { session: String },
    /// Wait for the updates of a session after a cursor.
    Wait { session: String, after: String },
    /// End a session.
    EndSession { session: String },
    /// Write a row. `expects` is the revision that it must have; `None` means that it must not exist.
    Write { key: String, request: String, expects: Option<u64>, value: Row },
    /// Read a row.
    Read { key: String },
    /// Allocate ids.
    AllocateIds { request: String, count: u64 },
    /// Read the changes after a cursor.
    ReadChanges { after: String },
}

/// How an acquire is sent, and how its client learns of a grant after a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Route {
    /// The lock's `acquire`, which holds back its response.
    Lock,
    /// The session's `acquire`, and then [`Operation::Wait`]. Each entry of an HTTP request is a call. They are
    /// recorded in their order, with the same times.
    Session,
}

/// What a session's wait reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Updates {
    /// Grants of requests that have waited.
    pub granted: Vec<DeliveredGrant>,
    /// Requests that no longer wait, and must be sent again.
    pub changed: Vec<String>,
    /// Grants that the session has lost.
    pub lost: Vec<LostGrant>,
    /// Where the next wait continues.
    pub cursor: String,
    /// Whether updates are missing.
    pub resync: bool,
}

/// A grant in [`Updates`]. It is valid as long as its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredGrant {
    /// The lock.
    pub lock: String,
    /// The request of this session that has the grant's request id.
    pub request: String,
    /// Its token.
    pub token: u64,
}

/// A loss in [`Updates`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostGrant {
    /// The lock.
    pub lock: String,
    /// The token of the grant.
    pub token: u64,
}

/// The content of a row.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Row {
    /// The value of a counter, which each write increments.
    pub count: u64,
    /// The request that wrote it.
    pub by: String,
}

/// A grant, as other clients see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The request that was granted.
    pub request: String,
    /// Its token.
    pub token: u64,
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the text of a variant tells of its fields")]
pub enum Answer {
    /// The lock is held; `promised` counts from when the request was sent.
    Granted { token: u64, promised: Span },
    /// The request is still queued.
    Waiting,
    /// A grant or a session was extended.
    Prolonged { promised: Span },
    /// A session was opened.
    Opened { session: String, promised: Span, cursor: String },
    /// The response to a session's wait.
    Updates(Updates),
    /// A grant was released, a request cancelled or a session ended. `released`: a lock was held until then.
    Done { released: bool },
    /// The holders of the lock.
    Holders { holders: Vec<Holder> },
    /// The row was written.
    Written { revision: u64 },
    /// The content of the row.
    Found { revision: u64, value: Row },
    /// The caller got these ids.
    Allocated { first: u64, count: u64 },
    /// Changes, and the cursor to continue from.
    Changes { changes: Vec<Change>, cursor: String, resync: bool },
    /// 410: the caller had it, and has lost it.
    Lost { code: String, reason: String },
    /// Any other 4xx: not executed.
    Refused { code: String },
    /// 503: not executed.
    Unavailable { reason: String },
    /// 504 or no response: it may have been executed.
    Unknown { why: String },
    /// The connection was refused: not executed.
    Unsent,
    /// A response that violates the API.
    Invalid { what: String },
}

/// One change from the feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Its position in the feed.
    pub cursor: String,
    /// The revision of the record.
    pub revision: u64,
    /// What happened, in the term of the API.
    pub action: String,
    /// What was changed.
    pub subject: Subject,
}

/// What a change is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the text of a variant tells of its fields")]
pub enum Subject {
    /// A lock: the token of the grant if there is one, and its note, which is the request id.
    Lock { name: String, token: Option<u64>, note: Option<String>, waited: Span },
    /// A row with its new content.
    Row { key: String, value: Option<Row> },
}

/// A fault, or an observation of the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the text of a variant tells of its fields")]
pub enum Event {
    /// The nodes are servers over a database.
    Database(DatabaseLimits),
    /// A fault begins. Until [`Event::Healed`] the cluster may reject requests.
    Fault { what: String },
    /// The storage and the servers serve again. `is_single`: the guarantee "One fault" names this kind of fault, and nothing else has failed.
    Repaired { is_single: bool },
    /// The disk of the database is fast again. Nothing else has failed.
    SlowdownEnded,
    /// The fault is over.
    Healed,
    /// The library has told a holder with default settings to stop. `only_node`: the holder knows no other.
    HolderStopped { lock: String, only_node: Option<u64>, why: String },
    /// The library has acquired a new lock at this node, or has failed to. It began at `asked`.
    NewLock { node: u64, asked: Moment, error: Option<String> },
    /// Clients reach this node, but it cannot reach a majority…
    Isolated { node: u64 },
    /// …and from now on it may reach one again.
    Reconnected { node: u64 },
    /// The node was killed.
    Killed { node: u64 },
    /// The node was paused.
    Paused { node: u64 },
    /// There is another leader or term.
    Leader { node: u64, term: u64 },
    /// The leader was frozen, and another node has led after this time.
    Election { took: Span },
    /// Proof that a fault took effect, for faults that clients do not notice.
    Effect { what: String },
    /// From here on there are no faults.
    FaultsEnded,
    /// Something that must not happen in a working cluster, as observed by the fault injection.
    Unexpected { promise: String, what: String },
}

/// Where the guarantees over one kind of database are weaker than over the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseLimits {
    /// The holders of a lock and the content of a row can be read as they were earlier.
    pub has_stale_reads: bool,
    /// After a restart, tables skip IDs, and readers of the feed get `resync`.
    pub restart_is_failover: bool,
}

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedEvent {
    /// When the event was complete: its statement is true from then on.
    pub at: Moment,
    /// The event.
    pub event: Event,
}

/// A recorded history.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// Calls in the order in which they ended.
    pub calls: Vec<Call>,
    /// Events in their order.
    pub events: Vec<TimedEvent>,
}

/// Records a history.
#[derive(Debug)]
pub struct Recorder {
    begun: Instant,
    history: Mutex<History>,
}

impl History {
    /// `None`: the nodes have the built-in storage.
    pub fn database(&self) -> Option<DatabaseLimits> {
        self.events.iter().find_map(|noted| match noted.event {
            Event::Database(limits) => Some(limits),
            _ => None,
        })
    }
}

impl Recorder {
    /// Begins a history now.
    pub fn begin() -> Self {
        Recorder { begun: Instant::now(), history: Mutex::default() }
    }

    /// The current time.
    pub fn now(&self) -> Moment {
        Moment(micros(self.begun.elapsed()))
    }

    /// Records a call that has ended.
    pub fn call(&self, call: Call) {
        self.history.lock().calls.push(call);
    }

    /// Records an event that has just happened.
    pub fn event(&self, event: Event) {
        let mut history = self.history.lock();
        history.events.push(TimedEvent { at: self.now(), event });
    }

    /// Returns the whole history. All clients must have stopped.
    pub fn take(&self) -> History {
        std::mem::take(&mut self.history.lock())
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).expect("microseconds of a history fit into 64 bits")
}

impl From<Duration> for Span {
    fn from(span: Duration) -> Self {
        Span(micros(span))
    }
}

impl From<Span> for Duration {
    fn from(span: Span) -> Self {
        Duration::from_micros(span.0)
    }
}

impl Call {
    /// The grants that it delivers, if it is a session's wait.
    pub fn delivered(&self) -> &[DeliveredGrant] {
        match &self.answer {
            Answer::Updates(updates) => &updates.granted,
            _ => &[],
        }
    }
}

impl Subject {
    /// The name of the lock, or the key of the row. The clients never use one text for both.
    pub fn name(&self) -> &str {
        match self {
            Subject::Lock { name, .. } | Subject::Row { key: name, .. } => name,
        }
    }
}

impl Span {
    /// A duration in seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Span(seconds * 1_000_000)
    }

    /// A duration in milliseconds.
    pub const fn millis(millis: u64) -> Self {
        Span(millis * 1_000)
    }
}

impl Add<Span> for Moment {
    type Output = Moment;

    fn add(self, span: Span) -> Moment {
        Moment(self.0 + span.0)
    }
}

impl Sub for Moment {
    type Output = Span;

    /// The time since then; zero if that was later.
    fn sub(self, since: Moment) -> Span {
        Span(self.0.saturating_sub(since.0))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { client, node, sent, ended, operation, answer } = self;
        write!(f, "{sent} – {ended}  client {client} at node {node}: {operation:?} → ")?;
        match answer {
            Answer::Changes { changes, cursor, .. } => {
                write!(f, "{} changes up to {cursor}", changes.len())
            }
            answer => write!(f, "{answer:?}"),
        }
    }
}
