//! The answers to commands. A refusal is an answer, too.

use std::sync::Arc;
use std::time::Duration;

use crate::claim::Claim;
use crate::id::{Lease, Permits, Revision, SessionHandle, SessionId, TicketId, Token};
use crate::job::StartAnswer;
use crate::row::{Ids, RowWritten};
use crate::text::{KeyName, LockName, Note, Owner, Reason, RequestId};
use crate::time::Time;

/// The answer to one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Executed, without a result.
    Done,
    /// The caller holds the locks.
    Granted(Box<Granted>),
    /// The request waits in the queue. Its outcome follows as [`Settled`](crate::Settled).
    Queued(Queued),
    /// The grant or session was extended.
    Renewed(Renewed),
    /// The grant was released.
    Released(Released),
    /// The session is open.
    Opened(SessionOpened),
    /// The session was extended.
    KeptAlive(KeptAlive),
    /// The session has ended.
    SessionEnded(SessionEnded),
    /// Holders were asked to release.
    Recalled {
        /// Number of holders.
        asked: usize,
    },
    /// Grants were ended.
    Broken {
        /// Number of grants.
        broken: usize,
        /// Whether a waiter got the lock.
        next_granted: bool,
        /// Whether a delay was ended.
        opened: bool,
    },
    /// The semaphore has a new size.
    Resized {
        /// The new number of permits.
        permits: Permits,
        /// Waiters that got the lock because of it.
        granted: usize,
    },
    /// The row was written or deleted.
    Written(RowWritten),
    /// The table exists.
    TableMade {
        /// Whether this command created it.
        created: bool,
    },
    /// The table does not exist any more.
    TableDropped {
        /// Number of deleted rows.
        deleted: usize,
    },
    /// The ids that the caller took.
    Ids(Ids),
    /// A job was started, or the start was skipped.
    Start(Box<StartAnswer>),
    /// The answer to a [`JobCommand`](crate::job::JobCommand).
    JobChanged {
        /// Whether the outcome is recorded, the rerun is allowed, or the job was removed.
        is_accepted: bool,
    },
    /// The answers to the writes of a transaction, the acquires first. None of them is a refusal.
    Committed(Vec<Answer>),
    /// The command was refused and changed nothing.
    Refused(Box<Refusal>),
}

/// A grant of one or several locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The ticket of the request.
    pub ticket: TicketId,
    /// The locks, in the order of the request.
    pub locks: Vec<GrantedLock>,
    /// The lease; `None` if only its hash is stored.
    pub lease: Option<Lease>,
    /// The owner.
    pub owner: Owner,
    /// The session that the grant belongs to.
    pub session: Option<SessionId>,
    /// The request id, chosen by the client or generated.
    pub request: RequestId,
    /// The TTL of the grant or of its session.
    pub ttl: Duration,
    /// When the grant expires unless it is renewed. For a grant in a session, when the session does.
    pub expires_at: Time,
    /// Machine time of this answer. `expires_at` minus `now` is the remaining time.
    pub now: Time,
    /// How long the request waited in the queue.
    pub waited: Duration,
    /// How many times the owner has acquired the lock.
    pub depth: u32,
    /// Whether the request was that of a [standby](crate::Attributes::is_standby).
    pub was_standby: bool,
}

impl Granted {
    /// The token of the first lock.
    pub fn token(&self) -> Token {
        self.locks[0].token
    }

    /// The remaining time until the grant expires.
    pub fn expires_in(&self) -> Duration {
        self.expires_at.since(self.now)
    }
}

/// One lock of a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantedLock {
    /// The name of the lock.
    pub name: LockName,
    /// How it is held.
    pub claim: Claim,
    /// Its fencing token.
    pub token: Token,
}

/// A position in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queued {
    /// The ticket of the request.
    pub ticket: TicketId,
    /// The request id, chosen by the client or generated.
    pub request: RequestId,
    /// Position in the queue, 1 = next. For several locks, the position in the queue where it is farthest
    /// back.
    pub position: usize,
    /// Number of waiters in that queue.
    pub queue_length: usize,
    /// How long the request has waited.
    pub waited: Duration,
    /// How long the request may still wait.
    pub wait_left: Duration,
}

/// The result of a renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// The renewed locks with their tokens; empty if a whole session was renewed.
    pub locks: Vec<GrantedLock>,
    /// The TTL from now on.
    pub ttl: Duration,
    /// The remaining time until the grant or session expires.
    pub expires_in: Duration,
    /// The request of an operator to release the grant, if there is one.
    pub recall: Option<Recall>,
    /// See [`Attributes::first_token`](crate::Attributes::first_token).
    pub first_token: Option<Token>,
}

impl Renewed {
    /// The renewal of a whole session.
    pub fn of_session(ttl: Duration, expires_in: Duration) -> Self {
        Renewed { locks: vec![], ttl, expires_in, recall: None, first_token: None }
    }
}

/// The result of a release or cancel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Released {
    /// Whether a lock was released. A retry gets the same value.
    pub released: bool,
    /// Whether a waiting request was cancelled.
    pub cancelled: bool,
    /// How many levels of a re-entrant grant the owner still has.
    pub depth: u32,
    /// How long the grant was held.
    pub held_for: Duration,
    /// The released locks with their tokens.
    pub locks: Vec<GrantedLock>,
}

/// A new session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionOpened {
    /// The handle, which contains the secret.
    pub session: SessionHandle,
    /// How long the session lives without a keep-alive.
    pub ttl: Duration,
    /// The remaining time until the session expires.
    pub expires_in: Duration,
}

/// The result of a keep-alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptAlive {
    /// The TTL of the session.
    pub ttl: Duration,
    /// The time from the arrival of the command until the session expires. It is less than the TTL if the command has shared
    /// the write of an earlier one.
    pub expires_in: Duration,
    /// Grants that the session lost during the last two TTLs. They are repeated in each keep-alive, in case a
    /// response was lost.
    pub lost: Vec<LostGrant>,
    /// Grants that an operator asked to release.
    pub recalled: Vec<RecalledGrant>,
}

/// A grant that a session lost.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LostGrant {
    /// The lock.
    pub name: LockName,
    /// The token, which guards reject once a newer one has been used.
    pub token: Token,
    /// Why the grant was lost.
    pub reason: LostReason,
}

/// A grant that an operator asked to release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecalledGrant {
    /// The lock.
    pub name: LockName,
    /// Its token.
    pub token: Token,
    /// When and why.
    pub recall: Recall,
}

/// The request of an operator to release soon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recall {
    /// How much time is left for that, from this answer on.
    pub within: Duration,
    /// The operator's reason.
    pub reason: Reason,
    /// The operator's API key.
    pub by: KeyName,
}

/// What ended with a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionEnded {
    /// Number of released grants.
    pub released: usize,
    /// Number of cancelled waiting requests.
    pub cancelled: usize,
    /// Number of deleted rows.
    pub rows: usize,
}

/// The operator who ended or recalled a grant, and the reason. Both texts are bounded (128 and 1,024 bytes),
/// so they are stored with the ended grant.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct OperatorAction {
    /// The operator's API key.
    pub by: KeyName,
    /// The reason that the operator gave.
    pub reason: Reason,
}

/// Why a client does not hold a grant any more.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum LostReason {
    /// The grant was not renewed in time.
    Expired,
    /// Its session ended. The operator who ended the session, if there was one.
    SessionEnded(Option<OperatorAction>),
    /// An operator ended the grant.
    Broken(OperatorAction),
    /// The grant was handed over to another process.
    HandedOver,
    /// The lease was never valid, or it ended too long ago.
    Unknown,
}

impl LostReason {
    /// The operator who caused the loss, if there was one.
    pub fn force(&self) -> Option<&OperatorAction> {
        match self {
            LostReason::Broken(force) => Some(force),
            LostReason::SessionEnded(force) => force.as_ref(),
            LostReason::Expired | LostReason::HandedOver | LostReason::Unknown => None,
        }
    }
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Ended {
    /// Its grant was released.
    Released,
    /// The client cancelled it, before or after the grant.
    Cancelled,
    /// It waited for longer than it allowed.
    TimedOut,
    /// Its grant was not renewed in time.
    Expired,
    /// Its session ended.
    SessionEnded,
    /// An operator ended its grant.
    Broken,
    /// Its grant was handed over to another process.
    HandedOver,
    /// Known only to have ended: request ids with a sequence number and generated ids keep no details.
    Over,
}

/// Why a session has ended.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SessionEnd {
    /// It was not kept alive.
    Expired,
    /// Its client closed it.
    Closed,
    /// An operator ended it.
    Broken(OperatorAction),
    /// It never existed, or ended too long ago.
    Unknown,
}

impl SessionEnd {
    /// The operator who ended it, if there was one.
    pub fn force(&self) -> Option<&OperatorAction> {
        match self {
            SessionEnd::Broken(force) => Some(force),
            SessionEnd::Expired | SessionEnd::Closed | SessionEnd::Unknown => None,
        }
    }
}

/// Why a lock is not available.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldBy {
    /// The holders of the first unavailable lock, at most 100 of them.
    pub holders: Vec<Holder>,
    /// Number of waiters for that lock.
    pub queue_length: usize,
    /// How long the lock stays unavailable because of a delay, even without a holder.
    pub opens_in: Duration,
    /// When a new attempt is likely to succeed.
    pub retry_after: Duration,
    /// All unavailable locks of the request.
    pub blocked_by: Vec<LockName>,
    /// How long the request waited.
    pub waited: Duration,
}

/// A holder, as other clients may see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Its token.
    pub token: Token,
    /// How it holds the lock.
    pub claim: Claim,
    /// Its owner.
    pub owner: Owner,
    /// The session that the grant belongs to.
    pub session: Option<SessionId>,
    /// Its note.
    pub note: Option<Note>,
    /// How long it has held the lock.
    pub held_for: Duration,
    /// The remaining time until the grant expires unless it is renewed.
    pub expires_in: Duration,
    /// Its value, if the Redis port has made the grant.
    pub redis_value: Option<Arc<[u8]>>,
    /// See [`Attributes::redis_details`](crate::Attributes::redis_details).
    pub redis_details: Option<Arc<[u8]>>,
}

/// A deadlock: a cycle of owners that wait for each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cycle {
    /// Each member holds `name`, or is ahead in its queue, and waits for `waits_for`, which is the `name` of
    /// the next member.
    pub members: Vec<CycleMember>,
}

/// One owner of a cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CycleMember {
    /// The lock that it holds or is ahead for.
    pub name: LockName,
    /// The owner.
    pub owner: Owner,
    /// Its session.
    pub session: Option<SessionId>,
    /// Its note.
    pub note: Option<Note>,
    /// The lock that it waits for.
    pub waits_for: LockName,
}

/// A limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeniedBy {
    /// The name of the limit: `queue`, `held`, `waiting`, `sessions`, `request_ids`, `depth`, `keys`,
    /// `tokens`, `rows`, `row_bytes`, `tables`, `ids` or `jobs`.
    pub limit: &'static str,
    /// Its value.
    pub max: u64,
}

/// A grant that the client does not hold any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    /// Why it was lost.
    pub reason: LostReason,
    /// How long ago it ended; zero if unknown.
    pub ended_ago: Duration,
    /// The first token that the grant had, if known.
    pub token: Option<Token>,
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Another owner holds the lock, and the request does not wait.
    #[error("the lock is held")]
    Held(HeldBy),
    /// The request waited for as long as it allowed.
    #[error("the wait timed out")]
    TimedOut(HeldBy),
    /// Waiting would cause a deadlock.
    #[error("deadlock: {} owners would wait for each other; release your locks and try again, and always acquire locks in the same order", .0.members.len())]
    Deadlock(Cycle),
    /// The same owner holds the lock already.
    #[error(
        "this owner holds the lock already (token {token}): keep using it, or release it first"
    )]
    AlreadyHeld {
        /// The token it has.
        token: Token,
    },
    /// The busy lock has another kind or number of permits.
    #[error(
        "the lock is in use with another kind or number of permits: all clients must use the same, until the lock is free"
    )]
    CapacityMismatch {
        /// The lock.
        name: LockName,
        /// Its permits; `None` for a plain lock.
        permits: Option<Permits>,
    },
    /// The request has ended before.
    #[error("the request has ended")]
    RequestFinished {
        /// How it ended.
        ended: Ended,
        /// The token that its grant had.
        token: Option<Token>,
        /// The operator who ended it, if known.
        force: Option<OperatorAction>,
    },
    /// The request id was used for a different request.
    #[error("this request id was used for another request: use a new id for each request")]
    RequestIdReused,
    /// A newer connection sent the same request and gets the result.
    #[error(
        "the request was sent again with the same id, and only the newer one gets the response"
    )]
    Superseded,
    /// The client does not hold the grant any more.
    #[error("the grant is lost: stop the work that needs the lock, or acquire it again")]
    Lost(Lost),
    /// The grant has another deadline than the command expects.
    #[error("the lock's expiry has changed since it was read: try again")]
    DeadlineChanged,
    /// A lock is not as a transaction expects it.
    #[error("a lock has changed since it was read: try again")]
    LockChanged,
    /// The session has ended.
    #[error("the session has ended, and holds no locks any more: open a new session")]
    SessionEnded(SessionEnd),
    /// The object does not exist.
    #[error("no such {what}")]
    NotFound {
        /// The kind of object: `session`, `key` or `request`.
        what: &'static str,
    },
    /// The write should create the row, but it exists.
    #[error("the row exists already")]
    RowExists {
        /// The current revision of the row.
        revision: Revision,
    },
    /// The write should replace or delete the row, but it does not exist.
    #[error("the row does not exist")]
    RowAbsent,
    /// The row has another revision than the write expects.
    #[error("the row has another revision: {}; it has changed, so read it again", .revision.0)]
    RowConflict {
        /// The current revision of the row.
        revision: Revision,
    },
    /// Something that the command would end is outside the operator's prefixes. An operator with prefixes gets
    /// the same answer for a session that does not exist, so that the answer does not reveal which sessions
    /// exist.
    #[error(
        "this would also release locks outside the prefixes of the API key: use a key that covers them all"
    )]
    OutOfScope,
    /// A limit is reached.
    #[error("the limit {} of {} is reached: try again when less of it is in use", .0.limit, .0.max)]
    Limit(DeniedBy),
    /// The request names a lock twice.
    #[error("`{0}` is named twice: name each lock only once")]
    DuplicateName(LockName),
    /// A field has an invalid value. Servers check most fields before.
    #[error("{field}: {why}")]
    Invalid {
        /// The field.
        field: &'static str,
        /// What is wrong with it.
        why: &'static str,
    },
}
