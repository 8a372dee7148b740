//! Why a request failed, whichever backend carried it out.

use std::time::Duration;

use tenure_api::{Code, EndedName, StatusName};
use tenure_core::{Permits, RequestId, Revision, Token};

use crate::error::{
    AcquireError, Busy, Cycle, Error, Force, Held, LossReason, Refusal, SessionEnd,
};

/// Why a call failed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Failure {
    /// The rules refused the request.
    Denied(Box<Denied>),
    /// The request is wrong or forbidden: a retry is refused, too.
    Refused(Refusal),
    /// It was not executed.
    Unavailable {
        /// When to retry.
        retry_after: Duration,
        /// What happened.
        why: String,
        /// The kind of obstacle.
        obstacle: Obstacle,
    },
    /// It may have been executed.
    Unknown(String),
    /// A request for locks may have been executed. It is given up in the background.
    Abandoned { request: RequestId, why: String },
    /// The backend does not support it.
    NotSupported(String),
    /// The response is not one of a Tenure server.
    NotUnderstood(String),
}

/// Why a call was not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "remote"), allow(dead_code, reason = "some are a server's alone"))]
pub(crate) enum Obstacle {
    /// No server responds, or the server cannot serve requests.
    Outage,
    /// The server is stopping or starting: it will be back.
    Restart,
    /// A proxy responded instead of the server.
    Proxy,
    /// The server has too many waiters or requests.
    Overload,
    /// Client and server cannot communicate with these settings: a certificate, a protocol or a URL is wrong.
    Settings,
}

/// A refusal of the rules.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Denied {
    Held(Held),
    /// Like `Held`, but the holder with this token, or else a delay, is [overdue](super::overdue).
    Overdue(Held, Option<Token>),
    TimedOut(Held),
    /// The request is still queued: send it again with the same id.
    Waiting(Held),
    Deadlock(Cycle),
    AlreadyHeld(Token),
    CapacityMismatch(Permits),
    /// The request's grant or wait has ended.
    Finished(EndedName, Force),
    Lost(LossReason),
    SessionEnded(SessionEnd),
    /// The row exists, with this revision.
    RowExists(Revision),
    RowAbsent,
    /// The row has this revision.
    RowConflict(Revision),
    /// The session ended while the request stood in a queue.
    QueuePositionLost(SessionEnd),
    /// Another session works on the resource.
    Owned(Busy),
    /// The resource's status does not allow the operation.
    WrongState(StatusName),
}

impl From<Denied> for Failure {
    fn from(denied: Denied) -> Self {
        Failure::Denied(Box::new(denied))
    }
}

impl Failure {
    /// The client was closed.
    pub(crate) fn closed() -> Self {
        Denied::SessionEnded(SessionEnd::Closed).into()
    }

    pub(crate) fn panicked() -> Self {
        Failure::Unknown("this program panicked while the request was sent".into())
    }

    /// The refusal of the rules, if it is one.
    pub(crate) fn denial(&self) -> Option<&Denied> {
        if let Failure::Denied(denied) = self { Some(denied) } else { None }
    }

    /// It was not executed, because no server responds.
    pub(crate) fn unavailable(why: impl Into<String>) -> Self {
        let (retry_after, obstacle) = (Duration::ZERO, Obstacle::Outage);
        Failure::Unavailable { retry_after, why: why.into(), obstacle }
    }

    /// Whether the call was not executed because of this obstacle.
    pub(crate) fn is_of(&self, of: Obstacle) -> bool {
        matches!(self, Failure::Unavailable { obstacle, .. } if *obstacle == of)
    }

    /// Whether a retry with the same id may help.
    pub(crate) fn is_transient(&self) -> bool {
        let is_unanswered = matches!(self, Failure::Unavailable { .. } | Failure::Unknown(_));
        is_unanswered && !self.is_of(Obstacle::Settings)
    }

    /// Whether a request for locks is repeated if its caller waits for `wait`; `None`: without limit.
    pub(crate) fn is_worth_waiting(&self, wait: Option<Duration>) -> bool {
        let may_pass = self.is_of_request_rate() || self.is_of(Obstacle::Settings);
        self.is_transient() || may_pass && wait != Some(Duration::ZERO)
    }

    pub(super) fn is_of_request_rate(&self) -> bool {
        matches!(self, Failure::Refused(it) if it.limit.as_deref() == Some("requests_per_second"))
    }

    pub(super) fn is_of_session_limit(&self) -> bool {
        matches!(self, Failure::Refused(it) if it.limit.as_deref() == Some("sessions"))
    }

    /// The text for people who look for the cause of a loss.
    pub(crate) fn cause(&self) -> String {
        match self {
            Failure::Refused(it) if it.code == Code::Unauthenticated => format!("status 401, {it}"),
            _ => self.outage().unwrap_or_else(|| Error::from(self.clone()).to_string()),
        }
    }

    /// Whether the call may have been executed.
    pub(crate) fn may_have_happened(&self) -> bool {
        matches!(self, Failure::Unknown(_))
    }

    /// Whether the server has rejected the API key. After many wrong keys from one address, it reports a limit.
    pub(crate) fn is_of_key(&self) -> bool {
        let Failure::Refused(refusal) = self else { return false };
        refusal.code == Code::Unauthenticated || refusal.limit.as_deref() == Some("auth_failures")
    }

    /// Whether client and server do not accept each other's key, certificate or protocol.
    pub(crate) fn rejects_client(&self) -> bool {
        self.is_of_key() || self.is_of(Obstacle::Settings)
    }

    /// Whether a row did not meet the condition of the request.
    pub(crate) fn is_row_conflict(&self) -> bool {
        matches!(
            self.denial(),
            Some(Denied::RowExists(_) | Denied::RowAbsent | Denied::RowConflict(_))
        )
    }

    /// The failure of a call that may be executed more than once. Whether it was executed does not matter to the caller.
    pub(crate) fn of_repeatable(self) -> Self {
        if let Failure::Unknown(why) = self { Failure::unavailable(why) } else { self }
    }

    /// Whether a retry is pointless, however much later. After a limit there may be room by then, and a certificate may
    /// have been replaced.
    pub(crate) fn is_final(&self) -> bool {
        let met_limit = matches!(self, Failure::Refused(refusal) if refusal.code == Code::Limit);
        !self.is_transient() && !met_limit && !self.is_of(Obstacle::Settings)
    }

    /// Whether this is the final result of a release. The response of a proxy is not: it may be another one in a
    /// moment, as while its routes are changed. A rejected key may be replaced.
    pub(crate) fn is_definitive(&self) -> bool {
        self.is_final() && !self.is_of_key() && !matches!(self, Failure::NotUnderstood(_))
    }

    /// The failure of a request if an earlier attempt may have been executed.
    pub(crate) fn after_unknown_outcome(self) -> Self {
        match self {
            Failure::Unavailable { why, .. } => Failure::Unknown(why),
            // Perhaps the row met the condition and was written, and another client has written it since.
            failure if failure.is_row_conflict() => Failure::Unknown(
                "a response was lost, and the row has changed since; its value may show who wrote it"
                    .into(),
            ),
            failure => failure,
        }
    }

    /// The end of the session, if that is the reason.
    pub(crate) fn session_end(&self) -> Option<SessionEnd> {
        match self.denial()? {
            Denied::SessionEnded(end) | Denied::QueuePositionLost(end) => Some(end.clone()),
            _ => None,
        }
    }

    /// Why the grant that the call was about is lost, if that is the reason.
    pub(crate) fn loss_reason(&self) -> Option<LossReason> {
        match self.denial()? {
            Denied::Lost(reason) => Some(reason.clone()),
            _ => self.session_end().as_ref().map(LossReason::from),
        }
    }

    /// Why the server did not execute the request, if that may pass.
    pub(crate) fn outage(&self) -> Option<String> {
        match self {
            Failure::Unavailable { why, .. } | Failure::Unknown(why) => Some(why.clone()),
            Failure::Refused(Refusal {
                code: Code::Unauthenticated | Code::Limit, detail, ..
            }) => Some(detail.clone()),
            _ => None,
        }
    }

    /// When to retry, if the server said so.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Failure::Unavailable { retry_after, .. } => *retry_after,
            Failure::Refused(refusal) if self.is_of_request_rate() => {
                refusal.retry_after.unwrap_or_default()
            }
            _ => Duration::ZERO,
        }
    }
}

impl From<Failure> for AcquireError {
    fn from(failure: Failure) -> Self {
        match failure.denial().cloned() {
            Some(Denied::Held(held) | Denied::Overdue(held, _) | Denied::TimedOut(held)) => {
                AcquireError::TimedOut(held)
            }
            Some(Denied::Deadlock(cycle)) => AcquireError::Deadlock(cycle),
            Some(Denied::AlreadyHeld(token)) => AcquireError::AlreadyHeld { token },
            Some(Denied::CapacityMismatch(has)) => AcquireError::CapacityMismatch { has },
            _ => AcquireError::Other(failure.into()),
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Denied(denied) => into_error(*denied),
            Failure::Refused(refusal) => Error::Refused(refusal),
            Failure::Unavailable { obstacle: Obstacle::Proxy, why, .. } => {
                Error::NotUnderstood { why }
            }
            Failure::Unavailable { retry_after, why, .. } => {
                Error::Unavailable { retry_after, why }
            }
            Failure::Unknown(why) => Error::Unknown { request_id: None, why },
            Failure::Abandoned { request, why } => {
                Error::Unknown { request_id: Some(request), why }
            }
            Failure::NotSupported(capability) => Error::NotSupported { capability },
            Failure::NotUnderstood(why) => Error::NotUnderstood { why },
        }
    }
}

/// A refusal for callers that have no variant of their own for it.
fn into_error(denied: Denied) -> Error {
    let refused = |code, detail: String| Error::Refused(Refusal::new(code, detail));
    match denied {
        Denied::SessionEnded(end) | Denied::QueuePositionLost(end) => Error::SessionEnded(end),
        Denied::Held(held) | Denied::Overdue(held, _) => refused(Code::Held, held.to_string()),
        Denied::TimedOut(held) => refused(Code::TimedOut, held.to_string()),
        Denied::Waiting(_) => refused(
            Code::Waiting,
            "the request is still queued for the lock: repeat it to keep waiting, or cancel it"
                .into(),
        ),
        Denied::Deadlock(cycle) => refused(Code::Deadlock, cycle.to_string()),
        Denied::AlreadyHeld(token) => refused(
            Code::AlreadyHeld,
            format!(
                "this owner has the lock already (token {token}): use that grant, or release it first"
            ),
        ),
        Denied::CapacityMismatch(has) => refused(
            Code::CapacityMismatch,
            format!(
                "the lock is in use with {} permits: request it with the same number",
                has.get()
            ),
        ),
        Denied::Finished(ended, Force { by: None, .. }) => refused(
            Code::RequestFinished,
            format!("the request has already ended: {ended} (to try again, use a new request ID)"),
        ),
        Denied::Finished(ended, force) => refused(
            Code::RequestFinished,
            format!(
                "the request has already ended: {ended} by {force} (to try again, use a new request ID)"
            ),
        ),
        Denied::RowExists(_) => {
            refused(Code::Exists, "the row exists already: update it, or use another key".into())
        }
        Denied::RowAbsent => {
            refused(Code::Absent, "there is no such row: check the table and the key".into())
        }
        Denied::RowConflict(revision) => refused(
            Code::Conflict,
            format!("the row has changed and now has revision {}: read it again", revision.0),
        ),
        Denied::Lost(reason) => refused(Code::Lost, format!("the grant is lost: {reason}")),
        Denied::Owned(busy) => refused(
            Code::Owned,
            format!("the resource is busy until another operation ends: status {busy}"),
        ),
        Denied::WrongState(status) => refused(
            Code::WrongState,
            format!(
                "the resource has the status {status}, which does not allow this operation: read it again and choose another operation"
            ),
        ),
    }
}
