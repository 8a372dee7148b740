//! Problems of the wire, as a server or the embedded service returns them: what they mean for the caller.

use std::time::Duration;

use tenure_api::{BadReason, Code, EndedEvent, LostName, Problem, SessionEndName};
use tenure_core::{Permits, Revision, Unready};

use crate::error::{Busy, Cycle, Force, Held, LossReason, Refusal, SERVER_TOO_OLD, SessionEnd};
use crate::internal::{Denied, Failure, Obstacle};

impl Failure {
    /// A problem as a failure. `retry_after` counts if the problem has none.
    pub(crate) fn of_problem(problem: Problem, retry_after: Duration) -> Self {
        let retry_after = problem.retry_after.map_or(retry_after, Duration::from);
        let detail = problem.detail.clone().unwrap_or_else(|| problem.title.clone());
        match problem.code {
            Code::Unavailable => {
                let obstacle = obstacle(problem.reason.as_deref());
                Failure::Unavailable { retry_after, why: detail, obstacle }
            }
            // A bug may have come after the act.
            Code::Unknown | Code::Bug => Failure::Unknown(detail),
            Code::NotSupported => Failure::NotSupported(problem.capability.unwrap_or(detail)),
            // The library makes the fields of all requests itself.
            Code::BadRequest if problem.reason.as_deref() == Some(BadReason::Unknown.as_str()) => {
                Failure::server_too_old()
            }
            _ => match denied(&problem) {
                Some(denied) => Failure::from(denied),
                None => Failure::Refused(Refusal {
                    code: problem.code,
                    detail,
                    field: problem.field,
                    limit: problem.limit,
                    retry_after: Some(retry_after).filter(|after| !after.is_zero()),
                }),
            },
        }
    }

    /// The server lacks a route or a field that this library needs.
    pub(crate) fn server_too_old() -> Self {
        Failure::NotSupported(SERVER_TOO_OLD.to_owned())
    }

    /// The failure of a call whose subject cannot be missing, so that only its route can.
    pub(crate) fn of_route(self) -> Self {
        match self {
            Failure::Refused(Refusal { code: Code::NotFound | Code::MethodNotAllowed, .. }) => {
                Failure::server_too_old()
            }
            failure => failure,
        }
    }
}

/// Why a server is not available, by the reason in its problem.
fn obstacle(reason: Option<&str>) -> Obstacle {
    let restart = [Unready::Stopping, Unready::Starting].map(Unready::as_str);
    match reason {
        Some(reason) if restart.contains(&reason) => Obstacle::Restart,
        Some(reason) if reason == Unready::Overloaded.as_str() => Obstacle::Overload,
        _ => Obstacle::Outage,
    }
}

fn denied(problem: &Problem) -> Option<Denied> {
    Some(match problem.code {
        // After a wait for a resource the problem has its owner, too.
        Code::Owned | Code::TimedOut if problem.owner.is_some() => Denied::Owned(busy(problem)?),
        Code::Held if problem.reason.as_deref() == Some("overdue") => {
            Denied::Overdue(held(problem), problem.token)
        }
        Code::Held => Denied::Held(held(problem)),
        Code::TimedOut => Denied::TimedOut(held(problem)),
        Code::WrongState => Denied::WrongState(problem.resource_status?),
        Code::Waiting => Denied::Waiting(held(problem)),
        Code::Deadlock => {
            Denied::Deadlock(Cycle { members: problem.cycle.clone().unwrap_or_default() })
        }
        Code::AlreadyHeld => Denied::AlreadyHeld(problem.token?),
        Code::CapacityMismatch => Denied::CapacityMismatch(problem.permits.unwrap_or(Permits::ONE)),
        Code::RequestFinished => Denied::Finished(problem.ended?, force(problem)),
        Code::Exists => Denied::RowExists(Revision(problem.revision?)),
        Code::Absent => Denied::RowAbsent,
        Code::Conflict => Denied::RowConflict(Revision(problem.revision?)),
        Code::Lost => Denied::Lost(loss_reason(problem)),
        Code::SessionEnded if problem.waited.is_some() => {
            Denied::QueuePositionLost(session_end(problem))
        }
        Code::SessionEnded => Denied::SessionEnded(session_end(problem)),
        _ => return None,
    })
}

fn held(problem: &Problem) -> Held {
    let span =
        |seconds: Option<tenure_api::Seconds>| seconds.map_or(Duration::ZERO, Duration::from);
    Held {
        holders: problem.holders.clone().unwrap_or_default(),
        queue_length: problem.queue_length.unwrap_or(0),
        opens_in: span(problem.opens_in),
        retry_after: span(problem.retry_after),
        blocked_by: problem.blocked_by.clone().unwrap_or_default(),
        waited: span(problem.waited),
    }
}

fn busy(problem: &Problem) -> Option<Busy> {
    Some(Busy {
        status: problem.resource_status?,
        owner: problem.owner?,
        held_for: problem.held_for.map_or(Duration::ZERO, Duration::from),
        is_orphaned: problem.orphaned.unwrap_or(false),
    })
}

fn loss_reason(problem: &Problem) -> LossReason {
    let name = problem.reason.as_deref().map_or(LostName::Unknown, LostName::named);
    LossReason::from_wire(name, force(problem))
}

fn session_end(problem: &Problem) -> SessionEnd {
    let name = problem.reason.as_deref().map_or(SessionEndName::Unknown, SessionEndName::named);
    session_ended(name, force(problem))
}

fn session_ended(name: SessionEndName, force: Force) -> SessionEnd {
    match name {
        SessionEndName::Expired | SessionEndName::NodeDead => SessionEnd::Expired,
        SessionEndName::Closed => SessionEnd::Closed,
        SessionEndName::Broken => SessionEnd::Broken(force),
        SessionEndName::Unknown | SessionEndName::Other => SessionEnd::Unknown,
    }
}

fn force(problem: &Problem) -> Force {
    Force::from_wire(problem.by.as_ref(), problem.why.as_ref())
}

impl From<EndedEvent> for SessionEnd {
    fn from(ended: EndedEvent) -> Self {
        session_ended(ended.reason, Force::from_wire(ended.by, ended.why))
    }
}
