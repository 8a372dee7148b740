//! What readers of the state get. No view contains a session handle or request id, and only [`GrantView`] has
//! the lease.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::answer::{Ended, Holder, Recall};
use crate::attributes::{Attributes, RedisKey};
use crate::claim::Claim;
use crate::id::{Lease, Permits, Revision, SessionId, Token};
use crate::purpose::{Purpose, RunEnd};
use crate::row::{Row, RowValue};
use crate::text::{KeyName, LockName, Note, Owner, Reason, RowKey, TableName, Topic};
use crate::time::{Time, WallTime};

/// A shorter hold is never overdue.
const OVERDUE_MIN: Duration = Duration::from_secs(2);

/// One lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockView {
    /// Its name.
    pub name: LockName,
    /// Held or free.
    pub state: LockState,
    /// Plain lock or semaphore.
    pub kind: LockKind,
    /// Total permits; 1 for a plain lock.
    pub permits: Permits,
    /// The latest token, also if the lock is free.
    pub latest_token: Option<Token>,
    /// How long the lock stays unavailable because of a delay.
    pub opens_in: Duration,
    /// The holders, in the order of their tokens.
    pub holders: Vec<HolderView>,
    /// The waiters in order.
    pub queue: Vec<WaiterView>,
    /// Number of waiters, including those that `queue` leaves out.
    pub queue_length: usize,
    /// Past grants, newest first.
    pub history: Vec<HistoryEntry>,
    /// Revision of the state that this view shows.
    pub revision: Revision,
    /// What it is used for.
    pub purpose: Option<Purpose>,
    /// Number of waiters that are candidates of an election.
    pub standby: usize,
    /// The longest wait of the other waiters.
    pub longest_wait: Option<Duration>,
    /// The longest of the past grants.
    pub longest_hold: Option<Duration>,
    /// The last grant, if it was a run of a scheduled job.
    pub last_run: Option<HistoryEntry>,
    /// The date from which a start of its job runs.
    pub job_due_from: Option<WallTime>,
}

impl LockView {
    /// A page of locks ends with the lock that brings its holders to this number.
    pub const PAGE_HOLDERS_MAX: usize = 10_000;

    /// The first locks, up to [`Self::PAGE_HOLDERS_MAX`]. It takes no further ones from the iterator.
    pub fn first_page(locks: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut page = Vec::new();
        let mut holders = 0;
        for lock in locks {
            holders += lock.holders.len();
            page.push(lock);
            if holders >= Self::PAGE_HOLDERS_MAX {
                break;
            }
        }
        page
    }

    /// The age of its oldest grant. That need not be the first, because a transfer keeps the age and raises the token.
    pub fn oldest_hold(&self) -> Option<Duration> {
        self.holders.iter().map(|view| view.holder.held_for).max()
    }

    /// Whether a holder has held it twice as long as any past one, so that the past predicts nothing. A leader is never
    /// overdue.
    pub fn is_overdue(&self) -> bool {
        let is_longer = |(held, past): (Duration, Duration)| held > (2 * past).max(OVERDUE_MIN);
        self.purpose != Some(Purpose::Election)
            && self.oldest_hold().zip(self.longest_hold).is_some_and(is_longer)
    }
}

/// Whether a lock has a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockState {
    /// No holder.
    Free,
    /// One or more holders.
    Held,
}

/// The two kinds of lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// A plain lock, held exclusively or shared.
    Plain,
    /// A semaphore with a number of permits.
    Semaphore,
}

/// A holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderView {
    /// The grant.
    pub holder: Holder,
    /// Its API key.
    pub key: KeyName,
    /// The request of an operator to release it, if there is one.
    pub recall: Option<Recall>,
    /// The lock under which it was requested.
    pub under: Option<LockName>,
}

/// What an exclusive request for a lock would find. It takes far less time to read than a [`LockView`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Occupancy {
    /// The request would be granted.
    Available,
    /// There is no holder, but a delay or a waiter is in the way.
    Blocked {
        /// How long the delay lasts.
        opens_in: Duration,
    },
    /// There is at least one holder.
    Held(FirstHolder),
}

/// The first holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstHolder {
    /// Its token.
    pub token: Token,
    /// Its API key.
    pub key: KeyName,
    /// Set if the Redis port has made the grant.
    pub redis_key: Option<RedisKey>,
    /// The hash of its lease, if only that is stored.
    pub hashed_lease: Option<[u8; 32]>,
    /// When it expires unless it is renewed.
    pub expires_at: Time,
    /// The remaining time until then.
    pub expires_in: Duration,
}

/// A waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaiterView {
    /// Position in the queue, 1 = next.
    pub position: usize,
    /// How it wants to hold the lock.
    pub claim: Claim,
    /// Its owner.
    pub owner: Owner,
    /// Its session.
    pub session: Option<SessionId>,
    /// Its note.
    pub note: Option<Note>,
    /// How long it has waited.
    pub waited: Duration,
    /// How long it may still wait.
    pub wait_left: Duration,
    /// Whether its client is disconnected. It keeps its position, and the lock goes to the next waiter whose
    /// client is connected.
    pub absent: bool,
    /// Estimated time until the grant, from past grants; `None` without any.
    pub expected_in: Option<Duration>,
    /// Whether it is a candidate of an election.
    pub is_standby: bool,
    /// The lock under which it was requested.
    pub under: Option<LockName>,
}

/// One past grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The API key that acquired it; `None` if it ended before [`HISTORY_KEYS`](crate::FormatVersion::HISTORY_KEYS).
    pub key: Option<KeyName>,
    /// Its token.
    pub token: Option<Token>,
    /// Its owner.
    pub owner: Owner,
    /// Its note.
    pub note: Option<Note>,
    /// How long the request waited.
    pub waited: Duration,
    /// How long the lock was held.
    pub held: Duration,
    /// How the grant ended.
    pub ended: Ended,
    /// How long ago it ended.
    pub ended_ago: Duration,
    /// Wall-clock time of the end, for people.
    pub at: WallTime,
    /// The API key that ended it, if it is not the holder's own doing.
    pub by: Option<KeyName>,
    /// The reason that an operator gave.
    pub why: Option<Reason>,
    /// Its attributes.
    pub attributes: Attributes,
}

impl HistoryEntry {
    /// How it ended, if it was a run of a scheduled job.
    pub fn run(&self) -> Option<RunEnd> {
        self.attributes.run(self.ended == Ended::Released)
    }
}

/// One session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionView {
    /// Its id.
    pub id: SessionId,
    /// Its note.
    pub note: Option<Note>,
    /// Its API key.
    pub key: KeyName,
    /// Its TTL.
    pub ttl: Duration,
    /// Time since its last keep-alive.
    pub idle_for: Duration,
    /// The remaining time until it expires.
    pub expires_in: Duration,
    /// Its locks, with tokens.
    pub grants: Vec<(LockName, Token)>,
    /// The locks that it waits for.
    pub waits: Vec<LockName>,
    /// Number of its locks, including those that `grants` leaves out.
    pub grant_count: usize,
    /// Number of the locks that it waits for, including those that `waits` leaves out.
    pub wait_count: usize,
    /// Number of rows that are deleted when it ends.
    pub rows: usize,
}

/// A request through which a holder waits for another lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderWait {
    /// The lock that it waits for.
    pub lock: LockName,
    /// What the request has to do with the holder.
    pub link: WaitLink,
    /// The owner of the request.
    pub owner: Owner,
    /// Its session.
    pub session: Option<SessionId>,
    /// Its note.
    pub note: Option<Note>,
    /// Whether it waits as a [standby](crate::Attributes::is_standby).
    pub is_standby: bool,
}

/// What a waiting request has to do with a holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitLink {
    /// It has the same owner.
    Own,
    /// It was made under the holder's lock.
    Nested,
    /// It has the same session. The holder may or may not depend on it.
    Session,
}

/// A part of a search of all locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPart<T> {
    /// In order of name.
    pub found: Vec<T>,
    /// The name after which the search continues; `None`: it is complete.
    pub next: Option<LockName>,
}

/// A lock that a search found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundLock {
    /// Its name.
    pub name: LockName,
    /// Whether it has a holder.
    pub is_held: bool,
    /// Number of waiters, without the standbys of an election.
    pub waiters: usize,
}

/// Counts over the whole state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Locks with a holder.
    pub held: usize,
    /// Locks with a queue.
    pub waited: usize,
    /// Idle locks whose history is kept.
    pub idle: usize,
    /// Waiting requests.
    pub waiters: usize,
    /// Open sessions.
    pub sessions: usize,
    /// Locks held, counted for each grant.
    pub grants: usize,
    /// Rows in tables.
    pub rows: usize,
    /// Longest time that a current waiter has waited, unless it is a [standby](Attributes::is_standby).
    pub oldest_wait: Duration,
    /// Longest time that a current holder has held a lock.
    pub oldest_hold: Duration,
}

/// A page of a list of locks.
#[derive(Clone, Debug)]
pub struct Page<'a> {
    /// Only names with this prefix.
    pub prefix: &'a str,
    /// Only names after this one.
    pub after: &'a str,
    /// Most entries of the page.
    pub limit: usize,
    /// Only locks with a holder.
    pub held: bool,
    /// Only locks with waiters.
    pub waited: bool,
    /// Only locks of scheduled jobs; in order of name.
    pub jobs: bool,
    /// The order.
    pub sort: Sort,
}

impl<'a> Page<'a> {
    /// A page of all locks with a prefix.
    pub fn by_name(prefix: &'a str, after: &'a str, limit: usize) -> Self {
        Page { prefix, after, limit, held: false, waited: false, jobs: false, sort: Sort::Name }
    }
}

/// The order of a list of locks. All except [`Sort::Name`] return the top `limit` locks and have no further
/// pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sort {
    /// By name, bytewise.
    #[default]
    Name,
    /// Longest queue first.
    Waiters,
    /// Longest held first.
    HeldFor,
}

/// One lock of one grant, for lists in the order of tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantView {
    /// The lock.
    pub name: LockName,
    /// Its token.
    pub token: Token,
    /// Its API key.
    pub key: KeyName,
    /// Its owner.
    pub owner: Owner,
    /// Its lease; `None` if only the hash is stored. Only the DoubleDutch status route may show it.
    pub lease: Option<Lease>,
    /// The remaining time until it expires unless it is renewed.
    pub expires_in: Duration,
}

/// What one API key has now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Locks held.
    pub held: u32,
    /// Requests waiting.
    pub waiting: u32,
    /// Sessions open.
    pub sessions: u32,
}

/// One row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowView {
    /// The key of the row.
    pub key: RowKey,
    /// The value.
    pub value: RowValue,
    /// The revision of its last write.
    pub revision: Revision,
    /// The topic.
    pub topic: Option<Topic>,
    /// The session with which the row ends.
    pub session: Option<SessionId>,
}

impl RowView {
    /// Shows a stored row.
    pub fn new(key: RowKey, row: &Row) -> Self {
        let Row { value, revision, topic, session, .. } = row.clone();
        RowView { key, value, revision, topic, session }
    }
}

/// A page of a table's rows in order of key.
#[derive(Clone, Debug)]
pub struct RowsPage<'a> {
    /// The table.
    pub table: &'a TableName,
    /// Only keys with this prefix.
    pub prefix: &'a str,
    /// Only rows of this topic.
    pub topic: Option<&'a Topic>,
    /// Only keys after this one.
    pub after: &'a str,
    /// Most rows of the page.
    pub limit: usize,
}

/// A page of rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowsView {
    /// In order of their keys.
    pub rows: Vec<RowView>,
    /// The key after which the next page begins; `None`: this was the last page. A page can have fewer rows
    /// than requested if they are large, or if many rows of other topics were skipped.
    pub next: Option<RowKey>,
}

/// One table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableView {
    /// Its name.
    pub table: TableName,
    /// Number of rows.
    pub rows: usize,
}

/// A page of tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TablesView {
    /// In a fixed order.
    pub tables: Vec<TableView>,
    /// The table after which the next page begins; `None`: this was the last page.
    pub next: Option<TableName>,
}
