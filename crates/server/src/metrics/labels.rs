//! The values of labels: few, fixed, and never the name of a lock, owner or session.

use http::Method;
use prometheus_client::encoding::EncodeLabelSet;
use tenure_core::{Action, Claim, Ended, Refusal};

/// The mode of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// An exclusive lock.
    Exclusive,
    /// A shared lock.
    Shared,
    /// Permits of a semaphore.
    Permits,
}

impl Mode {
    /// All values, in the order of their discriminants.
    pub(crate) const ALL: [Mode; 3] = [Mode::Exclusive, Mode::Shared, Mode::Permits];

    /// The mode of a claim.
    pub(crate) fn of(claim: &Claim) -> Self {
        match claim {
            Claim::Exclusive => Mode::Exclusive,
            Claim::Shared => Mode::Shared,
            Claim::Permits { .. } => Mode::Permits,
        }
    }

    /// The value of the label.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Mode::Exclusive => "exclusive",
            Mode::Shared => "shared",
            Mode::Permits => "permits",
        }
    }
}

/// The outcome of an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It was granted.
    Granted,
    /// The lock is held, and the request did not wait.
    Held,
    /// Its wait timed out.
    TimedOut,
    /// Waiting would cause a deadlock.
    Deadlock,
    /// Its owner holds the lock already.
    AlreadyHeld,
    /// The lock is in use with another kind or capacity.
    Mismatch,
    /// A limit was reached.
    Limit,
    /// It was cancelled or had ended, or its session ended.
    Cancelled,
}

impl Outcome {
    /// All values, in the order of their discriminants.
    pub(crate) const ALL: [Outcome; 8] = [
        Outcome::Granted,
        Outcome::Held,
        Outcome::TimedOut,
        Outcome::Deadlock,
        Outcome::AlreadyHeld,
        Outcome::Mismatch,
        Outcome::Limit,
        Outcome::Cancelled,
    ];

    /// The outcome of a refusal; `None` for an invalid request.
    pub(crate) fn of(refusal: &Refusal) -> Option<Self> {
        Some(match refusal {
            Refusal::Held(_) => Outcome::Held,
            // A client that relies on its session's wait sends a request again after the end of its time. Of a numbered
            // request, only the end is remembered.
            Refusal::TimedOut(_)
            | Refusal::RequestFinished { ended: Ended::TimedOut | Ended::Over, .. } => {
                Outcome::TimedOut
            }
            Refusal::Deadlock(_) => Outcome::Deadlock,
            Refusal::AlreadyHeld { .. } => Outcome::AlreadyHeld,
            Refusal::CapacityMismatch { .. } => Outcome::Mismatch,
            Refusal::Limit(_) => Outcome::Limit,
            Refusal::RequestFinished { .. } | Refusal::SessionEnded(_) | Refusal::Superseded => {
                Outcome::Cancelled
            }
            _ => return None,
        })
    }

    /// The value of the label.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Outcome::Granted => "granted",
            Outcome::Held => "held",
            Outcome::TimedOut => "timed_out",
            Outcome::Deadlock => "deadlock",
            Outcome::AlreadyHeld => "already_held",
            Outcome::Mismatch => "mismatch",
            Outcome::Limit => "limit",
            Outcome::Cancelled => "cancelled",
        }
    }
}

/// The label of the end of a grant; `None` if the action does not end one.
pub(crate) fn end_label(action: Action) -> Option<&'static str> {
    Some(match action {
        Action::Released => "released",
        Action::Expired => "expired",
        Action::SessionEnded => "session_ended",
        Action::Broken => "broken",
        Action::HandedOver => "handed_over",
        _ => return None,
    })
}

/// The label of a method. Unknown methods are `other`, so that clients cannot create new series.
pub(crate) fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}

/// The labels of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Http {
    pub(super) route: &'static str,
    pub(super) method: &'static str,
    pub(super) status: u16,
    pub(super) code: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discriminants_are_indexes_of_all() {
        assert!(Mode::ALL.iter().enumerate().all(|(i, mode)| *mode as usize == i));
        assert!(Outcome::ALL.iter().enumerate().all(|(i, outcome)| *outcome as usize == i));
    }

    #[test]
    fn unknown_methods_share_one_label() {
        assert_eq!(method_label(&Method::from_bytes(b"BREW").unwrap()), "other");
        assert_eq!(method_label(&Method::DELETE), "DELETE");
    }
}
