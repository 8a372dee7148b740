//! Errors. Each variant stands for something else that the caller does next.

use std::fmt;
use std::time::Duration;

use tenure_api::{Code, CycleMember, Holder, LostEvent, LostName, StatusName};
use tenure_core::{BadText, LockName, Permits, RequestId, SessionId, Token};

/// The `capability` and the text of [`Error::NotSupported`] if the server lacks something that this library needs.
pub const SERVER_TOO_OLD: &str =
    "the server is too old for this client (upgrade the servers first)";

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Invalid input, a missing right or an exceeded quota. Fix it; do not repeat the call.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The session has ended, with all its grants and requests. The next request opens a new session.
    #[error("the session has ended: {0}")]
    SessionEnded(SessionEnd),
    /// The call was not executed: the backend could not be reached, or cannot serve.
    #[error("the server or database is unavailable: {why}")]
    Unavailable {
        /// When to try again; zero: unknown.
        retry_after: Duration,
        /// The cause.
        why: String,
    },
    /// The call may have been executed. The library gives up a request with an id in the background, and
    /// [`Tenure::forget`](crate::Tenure::forget) waits for that. Without an id, check the state before you repeat the
    /// call.
    #[error(
        "the outcome of the request is unknown: {why} (check whether it took effect before you repeat it)"
    )]
    Unknown {
        /// The id of the request, if it had one.
        request_id: Option<RequestId>,
        /// Why the outcome is unknown.
        why: String,
    },
    /// This backend does not have the feature, or the server is too old.
    #[error("{}", describe_unsupported(capability))]
    NotSupported {
        /// The feature, or [`SERVER_TOO_OLD`].
        capability: String,
    },
    /// The answer is invalid: the URL is probably not that of a Tenure server.
    #[error("the server's response was not understood: {why}")]
    NotUnderstood {
        /// What is wrong with it.
        why: String,
    },
    /// Work was still running at the time limit of a `close`. Its locks are not renewed any more, and expire.
    #[error("the client was closed while work was running; not released in time, and left to expire: {}", names.join(", "))]
    #[non_exhaustive]
    StillHeld {
        /// The locks and resources.
        names: Vec<String>,
    },
}

fn describe_unsupported(capability: &str) -> String {
    match capability {
        SERVER_TOO_OLD => SERVER_TOO_OLD.to_owned(),
        _ => format!("not supported by this backend: {capability}"),
    }
}

/// A request that the server or the library refuses.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusal {
    /// The stable code, for programs.
    pub code: Code,
    /// What happened, for people.
    pub detail: String,
    /// The invalid field, if one is to blame.
    pub field: Option<String>,
    /// When to try again; `None`: never.
    pub retry_after: Option<Duration>,
    /// The name of the exceeded limit, such as `requests_per_second`.
    pub limit: Option<String>,
}

impl Refusal {
    pub(crate) fn new(code: Code, detail: impl Into<String>) -> Self {
        Refusal { code, detail: detail.into(), field: None, retry_after: None, limit: None }
    }

    pub(crate) fn field(field: &str, detail: impl Into<String>) -> Self {
        Refusal { field: Some(field.to_owned()), ..Refusal::new(Code::BadRequest, detail) }
    }

    pub(crate) fn text(field: &str, why: &BadText) -> Self {
        Refusal::field(field, why.to_string())
    }

    /// The detail as a sentence that names the field exactly once.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Refusal { detail, field, .. } = self;
        match field {
            // Details from a server already contain it.
            Some(field) if !detail.contains(&format!("`{field}`")) => format!("`{field}` {detail}"),
            _ => detail.clone(),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.sentence())
    }
}

impl std::error::Error for Refusal {}

/// Why a session has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionEnd {
    /// It expired: no keep-alive came in time.
    Expired,
    /// This program closed it.
    Closed,
    /// An operator ended it.
    Broken(Force),
    /// The server does not know it, or no longer knows why it ended.
    Unknown,
}

/// The usual reason are two servers without common data behind one address.
const UNKNOWN: &str = "the server does not know it (its storage has lost writes, it ended long ago, or another server with other data answers)";

impl fmt::Display for SessionEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SessionEnd::Expired => f.write_str(
                "it expired, because no keep-alive reached the server in time; its locks are lost",
            ),
            SessionEnd::Closed => f.write_str("it was closed by its own client"),
            SessionEnd::Broken(force) => write!(f, "it was ended by {force}"),
            SessionEnd::Unknown => f.write_str(UNKNOWN),
        }
    }
}

/// What is known about an operator's action.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Force {
    /// The name of the operator's key.
    pub by: Option<String>,
    /// The operator's reason.
    pub why: Option<String>,
}

impl Force {
    /// From the fields of an answer.
    pub(crate) fn from_wire(by: Option<impl ToString>, why: Option<impl ToString>) -> Self {
        Force { by: by.map(|by| by.to_string()), why: why.map(|why| why.to_string()) }
    }
}

/// `ops-key: "host died"`, `an operator`.
impl fmt::Display for Force {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.by.as_deref().unwrap_or("an operator"))?;
        match self.why.as_deref() {
            None | Some("") => Ok(()),
            Some(why) => write!(f, ": \"{why}\""),
        }
    }
}

/// A lock could not be acquired.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The lock did not become free in time.
    #[error("the wait for {locks} timed out: {0}", locks = named_locks(&.0.blocked_by))]
    TimedOut(Held),
    /// Waiting would never end, because each of these owners waits for the next one.
    #[error(
        "waiting would be a deadlock: {0} (release your locks and try again; acquire them in the same order everywhere)"
    )]
    Deadlock(Cycle),
    /// This owner already holds the lock.
    #[error(
        "this owner already holds the lock (token {token}): use that grant, or release it first"
    )]
    AlreadyHeld {
        /// The token of its grant.
        token: Token,
    },
    /// The lock is held with another number of permits; 1: as a plain lock.
    #[error("{}", held_with(*has))]
    CapacityMismatch {
        /// Its present number of permits.
        has: Permits,
    },
    /// Everything that is not about this lock.
    #[error(transparent)]
    Other(#[from] Error),
}

fn named_locks(names: &[LockName]) -> String {
    match names {
        [] => "the lock".to_owned(),
        [name] => format!("lock `{name}`"),
        [first, others @ ..] => format!("lock `{first}` and {} more", others.len()),
    }
}

fn held_with(has: Permits) -> String {
    match has.get() {
        1 => {
            "the lock is held as a plain lock: request it without permits, or wait until it is idle"
                .to_owned()
        }
        permits => format!(
            "the lock is held with {permits} permits: request it as a semaphore of that size, or resize it"
        ),
    }
}

/// Why a lock is not free.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Held {
    /// The holders, as far as this key may see them.
    pub holders: Vec<Holder>,
    /// The number of waiters.
    pub queue_length: usize,
    /// How long the lock stays closed, even without a holder.
    pub opens_in: Duration,
    /// When to try again.
    pub retry_after: Duration,
    /// The requested locks that are not free. If only one was requested, only a timeout names it.
    pub blocked_by: Vec<LockName>,
    /// How long the request has waited.
    pub waited: Duration,
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(holder) = self.holders.first() else {
            return match (self.opens_in, self.queue_length) {
                (Duration::ZERO, 0) => f.write_str("the server has named no holder of the lock"),
                (Duration::ZERO, _) => f.write_str("other requests wait for the lock"),
                (opens_in, _) => {
                    write!(f, "the lock becomes available in {} s", opens_in.as_secs_f64())
                }
            };
        };
        match &holder.note {
            Some(note) => write!(f, "held by {note}")?,
            None => write!(f, "held by {}", holder.owner)?,
        }
        write!(f, " for {:.1} s", holder.held_for.get().as_secs_f64())?;
        match self.holders.len() {
            1 => Ok(()),
            n => write!(f, " and {} more", n - 1),
        }
    }
}

/// A deadlock: owners that wait for each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cycle {
    /// Each member holds `name` and waits for `waits_for`, which the next member holds.
    pub members: Vec<CycleMember>,
}

impl fmt::Display for Cycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, member) in self.members.iter().enumerate() {
            let then = if at == 0 { "" } else { ", " };
            let CycleMember { owner, note, name, waits_for, .. } = member;
            // Tasks of one program have the same note.
            let is_shared = self.members.iter().filter(|other| other.note == *note).count() > 1;
            let who = match note.as_ref().filter(|note| !note.trim().is_empty()) {
                Some(note) if is_shared => format!("{note} ({owner})"),
                Some(note) => note.clone(),
                None => owner.clone(),
            };
            write!(f, "{then}{who} has {name} and waits for {waits_for}")?;
        }
        Ok(())
    }
}

/// The present owner of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Busy {
    /// The status of the resource.
    pub status: StatusName,
    /// The session that works on it.
    pub owner: SessionId,
    /// For how long, by the wall clock.
    pub held_for: Duration,
    /// Whether that session has ended. The work can be taken over with
    /// [`Resources::orphans`](crate::Resources::orphans).
    pub is_orphaned: bool,
}

impl fmt::Display for Busy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Busy { status, owner, held_for, is_orphaned } = self;
        write!(f, "{status} by {owner} for {:.1} s", held_for.as_secs_f64())?;
        if *is_orphaned {
            f.write_str(", whose session has ended: the work can be taken over")
        } else {
            Ok(())
        }
    }
}

/// A lost grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Loss {
    /// The lock; of several the first; `-` if only the lease was known.
    pub name: LockName,
    /// Its token, which is no longer valid; 0 if it is not known.
    pub token: Token,
    /// The reason.
    pub reason: LossReason,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Loss { name, token, reason } = self;
        match (name.as_str(), token.get()) {
            ("-", 0) => write!(f, "the lock is no longer ours: {reason}"),
            (name, 0) => write!(f, "lock `{name}` is no longer ours: {reason}"),
            (name, token) => write!(f, "lock `{name}` is no longer ours (token {token}): {reason}"),
        }
    }
}

/// Why a grant was lost.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossReason {
    /// It expired at the server.
    Expired,
    /// Its session ended.
    SessionEnded,
    /// The server does not know its session: the server has lost its data, or another server answers.
    SessionUnknown,
    /// An operator has ended it or its session.
    Broken(Force),
    /// Another process has taken it over.
    HandedOver,
    /// It could not be renewed in time, and another client can get the lock after the [grace](crate::Connect::grace).
    /// [`Stop::Lost`](crate::Stop::Lost) has the cause.
    Unreachable,
    /// The server does not know it, or no longer knows why it ended.
    Unknown,
    /// The time of [`Request::at_most`](crate::Request::at_most) is over.
    AtMost,
}

impl LossReason {
    /// The reason by its name on the wire.
    pub(crate) fn from_wire(name: LostName, force: Force) -> Self {
        match name {
            LostName::Expired => LossReason::Expired,
            LostName::SessionEnded if force.by.is_none() => LossReason::SessionEnded,
            LostName::SessionEnded | LostName::Broken => LossReason::Broken(force),
            LostName::HandedOver => LossReason::HandedOver,
            LostName::Unknown | LostName::Other => LossReason::Unknown,
        }
    }
}

impl From<&LostEvent> for LossReason {
    fn from(lost: &LostEvent) -> Self {
        LossReason::from_wire(lost.reason, Force::from_wire(lost.by.as_ref(), lost.why.as_ref()))
    }
}

/// What belongs to a session is lost for the reason that the session ended for.
impl From<&SessionEnd> for LossReason {
    fn from(end: &SessionEnd) -> Self {
        match end {
            SessionEnd::Broken(force) => LossReason::Broken(force.clone()),
            SessionEnd::Expired | SessionEnd::Closed => LossReason::SessionEnded,
            SessionEnd::Unknown => LossReason::SessionUnknown,
        }
    }
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LossReason::Expired => f.write_str("it expired"),
            LossReason::SessionEnded => f.write_str("its session ended"),
            LossReason::SessionUnknown => f.write_str(
                "the server does not know its session (it has lost its data, or another server answers)",
            ),
            LossReason::Broken(force) => write!(f, "it was ended by {force}"),
            LossReason::HandedOver => f.write_str("another process has taken it over"),
            LossReason::Unreachable => f.write_str("it was not renewed in time"),
LossReason::AtMost => f.write_str("it was held for longer than `at_most`"),
            LossReason::Unknown => f.write_str(UNKNOWN),
        }
    }
}

/// A call about a grant has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GrantError {
    /// The grant is lost: stop the work.
    #[error(transparent)]
    Lost(#[from] Loss),
    /// Everything else.
    #[error(transparent)]
    Other(#[from] Error),
}

/// A release was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The grant had been lost before: work at the end may have overlapped with that of the next holder, unless the
    /// guarded resource checks tokens.
    #[error(transparent)]
    Lost(#[from] Loss),
    /// The server could not be reached while the grant lasted. The grant expires, and the library keeps trying to
    /// release it until then.
    #[error("the server did not confirm the release; the lock will expire by itself")]
    Unknown(RequestId),
}

/// Work under a lock was not done, or not completely.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The lock was not acquired, and the work did not begin.
    #[error(transparent)]
    NotAcquired(#[from] AcquireError),
    /// The lock was lost, and the work was stopped.
    #[error(transparent)]
    Lost(#[from] Loss),
}

/// A connection could not be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The URL is invalid.
    #[error(transparent)]
    BadUrl(#[from] crate::BadUrl),
    /// The feature for this URL is not enabled.
    #[error("this program was built without the feature `{0}`")]
    NotBuiltIn(&'static str),
    /// A configuration or key file is invalid.
    #[error(transparent)]
    Config(#[from] crate::config::ConfigError),
    /// A certificate or private key cannot be used.
    #[error("TLS: {0}")]
    Tls(String),
    /// Another process uses the directory. With a server, several processes can share it.
    #[error("{0}; to share it, run `tenure serve` on it and connect by http")]
    InUse(String),
    /// The data is damaged, does not belong to Tenure, or has another version.
    #[error("{0}")]
    Damaged(String),
    /// The URL is invalid for its database.
    #[error("{0}")]
    BadStoreUrl(String),
    /// The database does not answer.
    #[error("{0}")]
    Unreachable(String),
    /// The database refuses the credentials.
    #[error("{0}")]
    Credentials(String),
    /// The database is configured in a way that would break a guarantee. The text says what to change.
    #[error("{0}")]
    Unfit(String),
    /// The operating system reports an error.
    #[error("{0}")]
    System(String),
    /// The server refuses the connection or cannot be reached.
    #[error(transparent)]
    Refused(#[from] Error),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_shows_lock_token_and_reason() {
        let loss = Loss {
            name: LockName::new("deploy").unwrap(),
            token: Token::new(17),
            reason: LossReason::Broken(Force::from_wire(Some("ops"), Some("host died"))),
        };
        let text = "lock `deploy` is no longer ours (token 17): it was ended by ops: \"host died\"";
        assert_eq!(loss.to_string(), text);
        assert_eq!(Force::from_wire(Some("ops"), Some("")).to_string(), "ops");
        assert_eq!(Force::default().to_string(), "an operator");
    }

    #[test]
    fn unknown_parts_of_a_loss_are_left_out() {
        let loss = |name| Loss {
            name: LockName::new(name).unwrap(),
            token: Token::new(0),
            reason: LossReason::Expired,
        };
        assert_eq!(loss("deploy").to_string(), "lock `deploy` is no longer ours: it expired");
        assert_eq!(loss("-").to_string(), "the lock is no longer ours: it expired");
    }

    #[test]
    fn a_refusal_shows_its_field_once() {
        let text = |detail| Refusal::field("ttl", detail).to_string();
        assert_eq!(text("`ttl` is too long"), "bad_request: `ttl` is too long");
        assert_eq!(text("is too long"), "bad_request: `ttl` is too long");
    }

    #[test]
    fn a_free_lock_is_not_reported_as_opening_later() {
        let text =
            |opens_in, queue_length| Held { opens_in, queue_length, ..Held::default() }.to_string();
        assert_eq!(text(Duration::ZERO, 0), "the server has named no holder of the lock");
        assert_eq!(text(Duration::ZERO, 2), "other requests wait for the lock");
        assert_eq!(text(Duration::from_secs(5), 2), "the lock becomes available in 5 s");
    }

    #[test]
    fn a_plain_lock_is_not_reported_as_a_semaphore() {
        let busy = |permits| AcquireError::CapacityMismatch { has: Permits::new(permits).unwrap() };
        assert_eq!(
            busy(1).to_string(),
            "the lock is held as a plain lock: request it without permits, or wait until it is idle"
        );
        assert_eq!(
            busy(3).to_string(),
            "the lock is held with 3 permits: request it as a semaphore of that size, or resize it"
        );
    }
}
