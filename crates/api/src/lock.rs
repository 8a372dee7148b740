//! Locks: requests, grants and views.

use serde::{Deserialize, Serialize};
use tenure_core::{
    Claim, Ended, KeyName, Lease, LockName, LostReason, Note, Owner, Permits, Prefix, Reason,
    RequestId, SessionHandle, SessionId, Token,
};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::code::{Code, names};
use crate::purpose::{PurposeName, Run};
use crate::seconds::Seconds;
use crate::wire;

mod request;

pub use request::{
    AcquireRequest, BreakRequest, CheckRequest, ConvertRequest, FindRequest, HandOverRequest,
    LocksQuery, RecallRequest, ReleaseRequest, ReleaseWithDelayRequest, RenewRequest,
    ResizeRequest, Wanted,
};

/// How a plain lock is held.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// By one holder alone.
    Exclusive,
    /// With other shared holders.
    Shared,
}

impl Mode {
    /// The mode of a plain lock; `None` for a semaphore.
    pub fn of(claim: &Claim) -> Option<Self> {
        match claim {
            Claim::Exclusive => Some(Mode::Exclusive),
            Claim::Shared => Some(Mode::Shared),
            Claim::Permits { .. } => None,
        }
    }
}

/// A grant. Of one lock it has `name`, `token` and `mode` (or `permits` and `weight`), of a list `locks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Grant {
    /// The lock, if the request was for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub name: Option<LockName>,
    /// Always true.
    pub acquired: bool,
    /// Its fencing token, for the protected resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// The secret that proves ownership; absent in a repeated response if the server stores only its hash.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub lease: Option<Lease>,
    /// How a plain lock is held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// A semaphore's size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>)]
    pub permits: Option<Permits>,
    /// The permits that are taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// The locks in the order of the request, if it was for a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locks: Option<Vec<GrantedName>>,
    /// The owner, such as a thread or task.
    #[schema(value_type = String)]
    pub owner: Owner,
    /// The session that it depends on.
    #[serde(default, with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionId>,
    /// The request's id.
    #[schema(value_type = String)]
    pub request_id: RequestId,
    /// Time to live of the grant or of its session.
    pub ttl: Seconds,
    /// How long the holder may rely on the grant, counted from `since_request` after the request was sent.
    pub valid_for: Seconds,
    /// The time left.
    pub expires_in: Seconds,
    /// How long the request stood in the queue.
    pub waited: Seconds,
    /// How long after the request the grant was made.
    #[serde(default)]
    pub since_request: Seconds,
    /// How many times its owner holds it, if more than once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depth: Option<u32>,
    /// Whether an earlier attempt of the same request had acquired the lock: this is the same grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeated: bool,
}

/// One lock of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct GrantedName {
    /// Its name.
    #[schema(value_type = String)]
    pub name: LockName,
    /// How a plain lock is held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// A semaphore's size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>)]
    pub permits: Option<Permits>,
    /// The permits that are taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// Its fencing token.
    #[schema(value_type = u64)]
    pub token: Token,
}

impl Grant {
    /// Every lock of the grant with its token, in the order of the request.
    pub fn tokens(&self) -> Vec<(LockName, Token)> {
        match (&self.name, self.token, &self.locks) {
            (Some(name), Some(token), _) => vec![(name.clone(), token)],
            (_, _, Some(locks)) => locks.iter().map(|l| (l.name.clone(), l.token)).collect(),
            _ => Vec::new(),
        }
    }
}

/// A renewed grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Renewed {
    /// The lock, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub name: Option<LockName>,
    /// Its token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// The locks, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locks: Option<Vec<GrantedName>>,
    /// The time to live from now on.
    pub ttl: Seconds,
    /// How long the holder may rely on the grant, counted from when the request was sent.
    pub valid_for: Seconds,
    /// The time left.
    pub expires_in: Seconds,
    /// An operator's request to release the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recall: Option<RecallView>,
    /// The lowest token of an upgraded grant before its first upgrade. Any other change of a token means that the storage
    /// has lost the grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub first_token: Option<Token>,
}

/// An operator's request to release a lock soon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RecallView {
    /// The time limit, counted from this response.
    pub within: Seconds,
    /// The reason.
    #[schema(value_type = String)]
    pub reason: Reason,
    /// The operator's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
}

/// A released grant, or a cancelled request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Released {
    /// Whether a lock was held and is free now; a retry gets the same response.
    pub released: bool,
    /// Whether a request in a queue was cancelled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelled: bool,
    /// How many times its owner still holds it, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depth: Option<u32>,
    /// How long it was held.
    pub held_for: Seconds,
    /// Only from `POST /v1/release`: the released locks, if a lease had several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locks: Vec<GrantedName>,
}

/// The results for many leases, in the order of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Many {
    /// One for each lease.
    pub results: Vec<ManyResult>,
}

/// The result for one of many leases. It has a `code` if the lease was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ManyResult {
    /// The lease.
    #[serde(with = "wire::text")]
    #[schema(value_type = String)]
    pub lease: Lease,
    /// It was released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<bool>,
    /// How long the holder may rely on the grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Seconds>,
    /// The time left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<Seconds>,
    /// An operator's request to release the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recall: Option<RecallView>,
    /// The code of the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
    /// Why the grant is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The key of the operator who ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub why: Option<Reason>,
}

/// Whether a token belongs to a live grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct CheckAnswer {
    /// Whether it is.
    pub current: bool,
    /// The highest token of the lock; null if it never had one, or if it is no longer remembered.
    #[schema(value_type = Option<u64>)]
    pub latest_token: Option<Token>,
}

/// The result of a recall.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct RecallAnswer {
    /// The number of holders that got the request.
    pub asked: usize,
}

/// The result of a break.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct BreakAnswer {
    /// The number of grants that were ended.
    pub broken: usize,
    /// Whether a waiter has the lock now.
    pub next_granted: bool,
    /// Whether a delay was ended. If this is false and `broken` is 0, the request has changed nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub opened: bool,
}

/// A semaphore with a new size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ResizeAnswer {
    /// Its new size.
    #[schema(value_type = u32)]
    pub permits: Permits,
    /// The number of waiters that got permits by the change.
    pub granted: usize,
}

/// A holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Holder {
    /// Its token.
    #[schema(value_type = u64)]
    pub token: Token,
    /// How it holds a plain lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The size of the semaphore in its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>)]
    pub permits: Option<Permits>,
    /// The permits that it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// The owner, such as a thread or task.
    #[schema(value_type = String)]
    pub owner: Owner,
    /// The session that it depends on.
    #[serde(default, with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionId>,
    /// A note for others: who, why, where.
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// How long it has held the lock.
    pub held_for: Seconds,
    /// The time left unless it is renewed.
    pub expires_in: Seconds,
}

/// A holder with its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct LockHolder {
    /// The holder.
    #[serde(flatten)]
    pub holder: Holder,
    /// Its API key.
    #[schema(value_type = String)]
    pub key: KeyName,
    /// An operator's request to release the lock.
    #[serde(default)]
    pub recall: Option<RecallView>,
}

/// One lock. In a page of locks `queue` and `history` are empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct LockView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: LockName,
    /// Whether it is held.
    pub state: LockState,
    /// Plain or semaphore.
    pub kind: KindName,
    /// Its size.
    #[schema(value_type = u32)]
    pub permits: Permits,
    /// The highest token, held or not; null if there was none, or if it is no longer remembered.
    #[schema(value_type = Option<u64>)]
    pub latest_token: Option<Token>,
    /// The time until the lock can be acquired again (lock delay).
    pub opens_in: Seconds,
    /// The holders, in the order of their tokens.
    pub holders: Vec<LockHolder>,
    /// The number of waiting requests, also of those that `queue` leaves out.
    pub queue_length: usize,
    /// The waiters, next first.
    pub queue: Vec<Waiter>,
    /// The last grants and waits, newest first.
    pub history: Vec<HistoryView>,
    /// A cursor: a stream from here misses nothing that is newer than this view. For a page of locks it is in the page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// What it is used for, if it is an election or a scheduled job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<PurposeName>,
    /// The number of waiters that are candidates of an election, among the first 1,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<usize>,
    /// The longest wait among the waiters that are not candidates of an election.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_wait: Option<Seconds>,
    /// Whether the oldest holder has held the lock for more than 2 s, and more than twice as long as any past holder.
    /// The waiters then have no `expected_in`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overdue: bool,
    /// The last grant, if it was a run of a scheduled job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run: Option<HistoryView>,
}

/// A waiter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Waiter {
    /// Its position, 1 = next.
    pub position: usize,
    /// The mode that it requests for a plain lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The size of the semaphore in its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>)]
    pub permits: Option<Permits>,
    /// The permits that it requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// The owner, such as a thread or task.
    #[schema(value_type = String)]
    pub owner: Owner,
    /// Its session.
    #[serde(default, with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionId>,
    /// A note for others: who, why, where.
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// How long it has waited.
    pub waited: Seconds,
    /// How long it may still wait.
    pub wait_left: Seconds,
    /// Its client is not connected: it keeps its place, and the lock goes to the next connected waiter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
    /// The time until it gets the lock, estimated from the lock's history. Null without a history, for a candidate of
    /// an election, and if the lock is `overdue`.
    pub expected_in: Option<Seconds>,
    /// Whether it is a candidate of an election.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// Whether its `wait` is about the longest that the server allows. Clients that wait without a limit send such a
    /// request, and repeat it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unlimited: bool,
}

/// One past grant or wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct HistoryView {
    /// Its token; null if it only waited.
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// The owner, such as a thread or task.
    #[schema(value_type = String)]
    pub owner: Owner,
    /// A note for others: who, why, where.
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
    /// How long it waited.
    pub waited: Seconds,
    /// How long it held the lock.
    pub held: Seconds,
    /// How it ended.
    pub ended: EndedName,
    /// How long ago it ended.
    pub ended_ago: Seconds,
    /// The date and time of the end (RFC 3339), for information only.
    pub at: String,
    /// The key that ended it, if it was not the holder itself.
    #[schema(value_type = Option<String>)]
    pub by: Option<KeyName>,
    /// The operator's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub why: Option<Reason>,
    /// The result, if it was a run of a scheduled job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<Run>,
    /// The API key that acquired it. Absent in lists, and if the grant ended before format version 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub key: Option<KeyName>,
}

/// A page of locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Locks {
    /// The locks.
    pub locks: Vec<LockView>,
    /// The `after` of the next page; null on the last page.
    #[schema(value_type = Option<String>)]
    pub next: Option<LockName>,
    /// A cursor: a stream from here misses nothing that is newer than this page.
    pub cursor: String,
}

/// A filter for pages of locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StateFilter {
    /// Locks that have a holder.
    Held,
    /// Locks that have waiters.
    Waited,
    /// The locks of scheduled jobs. They can be sorted only by name.
    Job,
}

/// The order of a list of locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SortName {
    /// By name.
    #[default]
    Name,
    /// Longest queue first; no further pages.
    Waiters,
    /// Longest held first; no further pages.
    HeldFor,
}

names! {
    /// Whether a lock is held.
    LockState {
        /// It has no holder.
        Free = "free",
        /// It has a holder.
        Held = "held",
    }
}

names! {
    /// The two kinds of lock.
    KindName {
        /// Exclusive or shared.
        Plain = "plain",
        /// A semaphore with permits.
        Semaphore = "semaphore",
    }
}

names! {
    /// Why a grant is lost.
    LostName {
        /// It expired.
        Expired = "expired",
        /// Its session ended.
        SessionEnded = "session_ended",
        /// An operator ended it.
        Broken = "broken",
        /// It was handed over to another process.
        HandedOver = "handed_over",
        /// The server does not know it, or no longer.
        Unknown = "unknown",
    }
}

impl From<&LostReason> for LostName {
    fn from(reason: &LostReason) -> Self {
        match reason {
            LostReason::Expired => LostName::Expired,
            LostReason::SessionEnded(_) => LostName::SessionEnded,
            LostReason::Broken(_) => LostName::Broken,
            LostReason::HandedOver => LostName::HandedOver,
            LostReason::Unknown => LostName::Unknown,
        }
    }
}

names! {
    /// How the request's grant, or its wait in the queue, ended.
    EndedName {
        /// It was released.
        Released = "released",
        /// It was cancelled.
        Cancelled = "cancelled",
        /// Its `wait` ended before it got the lock.
        TimedOut = "timed_out",
        /// It expired.
        Expired = "expired",
        /// Its session ended.
        SessionEnded = "session_ended",
        /// An operator ended it.
        Broken = "broken",
        /// It was handed over to another process.
        HandedOver = "handed_over",
        /// It is over; how is not known.
        Over = "over",
    }
}

impl From<Ended> for EndedName {
    fn from(ended: Ended) -> Self {
        match ended {
            Ended::Released => EndedName::Released,
            Ended::Cancelled => EndedName::Cancelled,
            Ended::TimedOut => EndedName::TimedOut,
            Ended::Expired => EndedName::Expired,
            Ended::SessionEnded => EndedName::SessionEnded,
            Ended::Broken => EndedName::Broken,
            Ended::HandedOver => EndedName::HandedOver,
            Ended::Over => EndedName::Over,
        }
    }
}
