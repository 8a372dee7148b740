//! Refusals of the rules as errors.

use tenure_api::{BadReason, Code, CycleMember, LostName, Problem, Seconds, SessionEndName};
use tenure_core::{
    Cycle, Ended, HeldBy, Holder, Lost, LostReason, OperatorAction, Refusal, SessionEnd,
};

use super::{Error, RETRY_UNAVAILABLE};
use crate::identity::Identity;

/// Why a server may not know a session or grant that its client has.
const ELSEWHERE: &str = "it ended long ago, or another server made it. Servers behind one address must be one cluster or use \
                         one database";
/// Replaces what the caller may not see.
const HIDDEN: &str = "hidden";

impl Error {
    /// A refusal of the rules, without what this caller may not see.
    pub fn refusal(refusal: Refusal, identity: &Identity) -> Self {
        if refusal == Refusal::OutOfScope {
            return Self::outside_prefixes(identity);
        }
        let mut error = Self::with_detail(code_of(&refusal), detail_of(&refusal));
        let problem = &mut *error;
        match refusal {
            Refusal::Held(by) => fill_held(problem, by),
            Refusal::TimedOut(by) => {
                problem.waited = Some(Seconds(by.waited));
                fill_held(problem, by);
            }
            Refusal::Deadlock(cycle) => problem.cycle = Some(visible(&cycle, identity)),
            Refusal::AlreadyHeld { token } => problem.token = Some(token),
            Refusal::CapacityMismatch { name, permits } => {
                problem.name = Some(name);
                problem.permits = permits;
            }
            Refusal::RequestFinished { ended, token, force } => {
                problem.ended = Some(ended.into());
                problem.token = token;
                fill_operator(problem, force.as_ref(), operator_verb(ended == Ended::Broken));
            }
            Refusal::Lost(lost) => fill_lost(problem, &lost),
            Refusal::SessionEnded(end) => {
                problem.reason = Some(SessionEndName::from(&end).as_str().to_owned());
                fill_operator(problem, end.force(), "ended it");
            }
            Refusal::Limit(denied) => {
                problem.limit = Some(denied.limit.to_owned());
                problem.max = Some(denied.max);
                problem.retry_after = Some(Seconds(RETRY_UNAVAILABLE));
            }
            Refusal::DuplicateName(_) => {
                problem.field = Some("locks".to_owned());
                problem.reason = Some(BadReason::Duplicate.as_str().to_owned());
            }
            Refusal::Invalid { field, .. } => {
                problem.field = Some(field.to_owned());
                problem.reason = Some(BadReason::Range.as_str().to_owned());
            }
            Refusal::RowExists { revision } | Refusal::RowConflict { revision } => {
                problem.revision = Some(revision.0);
            }
            Refusal::RequestIdReused
            | Refusal::DeadlineChanged
            | Refusal::LockChanged
            | Refusal::RowAbsent
            | Refusal::Superseded
            | Refusal::OutOfScope
            | Refusal::NotFound { .. } => {}
        }
        error
    }
}

/// The code of a refusal.
pub(crate) fn code_of(refusal: &Refusal) -> Code {
    match refusal {
        Refusal::Held(_) => Code::Held,
        Refusal::TimedOut(_) => Code::TimedOut,
        Refusal::Deadlock(_) => Code::Deadlock,
        Refusal::AlreadyHeld { .. } => Code::AlreadyHeld,
        Refusal::CapacityMismatch { .. } => Code::CapacityMismatch,
        Refusal::RequestFinished { .. } => Code::RequestFinished,
        Refusal::RequestIdReused => Code::RequestIdReused,
        Refusal::Superseded => Code::Waiting,
        Refusal::Lost(_) => Code::Lost,
        Refusal::SessionEnded(_) => Code::SessionEnded,
        Refusal::NotFound { .. } => Code::NotFound,
        Refusal::RowExists { .. } => Code::Exists,
        Refusal::RowAbsent => Code::Absent,
        Refusal::RowConflict { .. } | Refusal::DeadlineChanged | Refusal::LockChanged => {
            Code::Conflict
        }
        Refusal::OutOfScope => Code::Forbidden,
        Refusal::Limit(_) => Code::Limit,
        Refusal::DuplicateName(_) | Refusal::Invalid { .. } => Code::BadRequest,
    }
}

/// What happened, and what to do next.
fn detail_of(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Held(by) => holder_text(by),
        Refusal::TimedOut(by) => format!("{}; waited {} s", holder_text(by), Seconds(by.waited)),
        Refusal::RequestFinished { ended, .. } => {
            format!(
                "this request is over{}: to acquire again, use a new request_id",
                ended_text(*ended)
            )
        }
        Refusal::SessionEnded(SessionEnd::Unknown) => {
            format!("this server does not know the session: {ELSEWHERE}")
        }
        Refusal::Lost(Lost { reason: LostReason::Unknown, .. }) => {
            format!("this server knows no such grant: {ELSEWHERE}")
        }
        Refusal::Invalid { field, why } => format!("`{field}` {why}"),
        other => other.to_string(),
    }
}

/// How a request ended, as part of a sentence.
fn ended_text(ended: Ended) -> &'static str {
    match ended {
        Ended::Released => " (its lock was released)",
        Ended::Cancelled => " (it was cancelled)",
        Ended::TimedOut => " (its wait timed out)",
        Ended::Expired => " (its lock expired)",
        Ended::SessionEnded => " (its session ended)",
        Ended::Broken => " (an operator broke its lock)",
        Ended::HandedOver => " (its lock was handed over)",
        Ended::Over => "",
    }
}

/// The holder or delay that is in the way, as a sentence.
fn holder_text(by: &HeldBy) -> String {
    let name = by.blocked_by.first().map_or("the lock", |name| name.as_str());
    match by.holders.first() {
        Some(Holder { note: Some(note), .. }) => format!("{name} is held by {note}"),
        Some(holder) => format!("{name} is held by {}", holder.owner),
        None if !by.opens_in.is_zero() => format!(
            "{name} is unavailable for another {} s, because of a delay after its last holder",
            Seconds(by.opens_in)
        ),
        None if by.queue_length > 0 => format!(
            "{name} has no holder, but counts as held because earlier requests are queued for it"
        ),
        None => format!("nobody holds {name}"),
    }
}

fn fill_held(problem: &mut Problem, by: HeldBy) {
    problem.holders = Some(by.holders.into_iter().map(tenure_api::Holder::from).collect());
    problem.queue_length = Some(by.queue_length);
    problem.retry_after = Some(Seconds(by.retry_after));
    problem.opens_in = Some(Seconds(by.opens_in)).filter(|opens| *opens > Seconds::ZERO);
    problem.blocked_by = Some(by.blocked_by).filter(|names| !names.is_empty());
}

fn fill_lost(problem: &mut Problem, lost: &Lost) {
    problem.reason = Some(LostName::from(&lost.reason).as_str().to_owned());
    problem.ended_ago = Some(Seconds(lost.ended_ago));
    problem.token = lost.token;
    let verb = operator_verb(matches!(lost.reason, LostReason::Broken(_)));
    fill_operator(problem, lost.reason.force(), verb);
}

/// What an operator did to a grant, as part of a sentence.
fn operator_verb(is_broken: bool) -> &'static str {
    if is_broken { "broke it" } else { "ended its session" }
}

fn fill_operator(problem: &mut Problem, action: Option<&OperatorAction>, verb: &str) {
    let Some(OperatorAction { by, reason }) = action else { return };
    problem.by = Some(by.to_string());
    problem.why = Some(reason.to_string());
    problem.detail = Some(format!("{by} {verb}: {reason}"));
}

/// The cycle without what is outside the caller's prefixes.
fn visible(cycle: &Cycle, identity: &Identity) -> Vec<CycleMember> {
    let name = |name: &str| if identity.covers(name) { name } else { HIDDEN }.to_owned();
    let members = cycle.members.iter().map(|member| {
        let is_visible = identity.covers(member.name.as_str());
        CycleMember::builder()
            .name(name(member.name.as_str()))
            .owner(if is_visible { member.owner.to_string() } else { HIDDEN.to_owned() })
            .session(member.session.filter(|_| is_visible).map(|id| id.to_string()))
            .note(member.note.as_ref().filter(|_| is_visible).map(ToString::to_string))
            .waits_for(name(member.waits_for.as_str()))
            .build()
    });
    members.collect()
}
