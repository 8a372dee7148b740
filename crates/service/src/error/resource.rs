//! Refusals of the rules of resources as errors.

use std::time::Duration;

use tenure_api::{Code, LostName, OperationName, Seconds, since};
use tenure_core::WallTime;
use tenure_core::resource::{Refusal, Work};

use super::Error;
use crate::identity::Identity;

impl Error {
    /// A refusal about a resource at the date `now`, without what this caller may not see.
    pub(crate) fn resource_refusal(refusal: Refusal, identity: &Identity, now: WallTime) -> Self {
        let code = match &refusal {
            Refusal::Owned { .. } => Code::Owned,
            Refusal::WrongState { .. } => Code::WrongState,
            Refusal::Exists { .. } => Code::Exists,
            Refusal::Absent => Code::Absent,
            Refusal::Conflict { .. } => Code::Conflict,
            Refusal::Lost(_) => Code::Lost,
            Refusal::Other(_) => Code::Other,
        };
        let mut error = Self::with_detail(code, refusal.to_string());
        match refusal {
            Refusal::Owned { status, work, is_orphaned } => {
                let Work { session, since: begun, .. } = *work;
                error.resource_status = Some(status.into());
                error.owner = Some(session);
                error.held_for = Some(since(begun, now));
                error.orphaned = Some(is_orphaned);
            }
            Refusal::WrongState { status, allowed } => {
                error.resource_status = Some(status.into());
                error.allowed = Some(allowed.iter().copied().map(OperationName::from).collect());
            }
            Refusal::Exists { revision } | Refusal::Conflict { revision } => {
                error.revision = Some(revision.0);
            }
            Refusal::Absent => {}
            Refusal::Lost(end) => {
                let name = end.map_or(LostName::Unknown, |_| LostName::SessionEnded);
                error.reason = Some(name.as_str().to_owned());
            }
            Refusal::Other(refusal) => return Self::refusal(refusal, identity),
        }
        error
    }

    /// The resource was owned for the caller's whole wait, or for as long as one response may be delayed.
    pub(crate) fn of_wait_for_owner(self, waited: Duration, left: Duration) -> Self {
        let owned = *self.0;
        let owner = owned.detail.unwrap_or_default();
        let mut error = match left {
            Duration::ZERO => {
                Self::with_detail(Code::TimedOut, format!("the wait timed out: {owner}"))
            }
            _ => Self::with_detail(
                Code::Waiting,
                format!("send the request again for the rest of the wait: {owner}"),
            ),
        };
        error.resource_status = owned.resource_status;
        error.owner = owned.owner;
        error.held_for = owned.held_for;
        error.orphaned = owned.orphaned;
        error.waited = Some(Seconds(waited));
        if !left.is_zero() {
            (error.wait_left, error.retry_after) = (Some(Seconds(left)), Some(Seconds::ZERO));
        }
        error
    }
}
