//! Sentences about locks. Foreign text is escaped here, so that they are safe for a terminal.

use std::time::Duration;

use tenure::{Held, LossReason};
use tenure_api::{
    EndedName, HistoryView, Holder, JobStateName, LockView, Mode, PurposeName, Run, RunOutcome,
    brief,
};
use tenure_core::{Note, Owner};

use crate::output::{clean, count, ordinal};

/// Several names as a list.
pub(crate) fn join_names<T: std::fmt::Display>(names: impl IntoIterator<Item = T>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| clean(&name.to_string())).collect();
    names.join(", ")
}

/// The name of a holder or waiter: its note, or its owner id if there is none.
pub(crate) fn holder_name(note: Option<&Note>, owner: &Owner) -> String {
    match note {
        Some(note) if !note.as_str().trim().is_empty() => clean(note.as_str()),
        _ => clean(owner.as_str()),
    }
}

/// `exclusive`, `shared`, `2 of 5`.
pub(crate) fn describe_mode(
    mode: Option<Mode>,
    permits: Option<u32>,
    weight: Option<u32>,
) -> String {
    match (mode, permits) {
        (Some(Mode::Exclusive), _) => "exclusive".to_owned(),
        (Some(Mode::Shared), _) => "shared".to_owned(),
        (None, Some(permits)) => format!("{} of {permits}", weight.unwrap_or(1)),
        (None, None) => "?".to_owned(),
    }
}

/// `held by ann@ci-3 for 2m10s and 2 others`, or why the lock is unavailable.
pub(crate) fn describe_conflict(held: &Held) -> String {
    let others = held.blocked_by.len().saturating_sub(1);
    let of = held.blocked_by.first().filter(|_| others > 0);
    let of = of.map_or(String::new(), |name| format!("{}: ", clean(name.as_str())));
    format!("{of}{}", held_by(&held.holders, held))
}

fn held_by(holders: &[Holder], held: &Held) -> String {
    let Some(first) = holders.first() else {
        if held.opens_in.is_zero() {
            return format!("{} ahead", count(held.queue_length, "waiter"));
        }
        return format!(
            "unavailable for another {} (interval or lock delay)",
            brief(held.opens_in)
        );
    };
    let by = holder_name(first.note.as_ref(), &first.owner);
    let held_for = brief(first.held_for.get());
    match holders.len() - 1 {
        0 => format!("held by {by} for {held_for}"),
        more => format!("held by {by} for {held_for} and {}", count(more, "other")),
    }
}

/// Why a grant was lost.
pub(crate) fn describe_loss(reason: &LossReason) -> String {
    match reason {
        LossReason::Broken(force) => format!("broken by {}", clean(&force.to_string())),
        LossReason::Unreachable => "it could not be renewed in time".to_owned(),
        other => clean(&other.to_string()),
    }
}

/// The status of a waiting request: `waiting for deploy: held by ann@ci-3 for 2m10s, you are 3rd in the queue`.
pub(crate) fn waiting_line(view: &LockView, position: Option<usize>) -> String {
    let position = position
        .map_or(String::new(), |position| format!(", you are {} in the queue", ordinal(position)));
    let name = clean(view.name.as_str());
    let is_free = view.holders.is_empty() && view.opens_in.get().is_zero();
    let hint = if is_free { " (if this lasts, see: tenure status)" } else { "" };
    format!("waiting for {name}: {}{position}{hint}", describe_holders(view))
}

/// The holders of a lock: `held by ann@ci-3 for 2m10s and 1 other`, `free`.
pub(crate) fn describe_holders(view: &LockView) -> String {
    let Some(first) = view.holders.first() else {
        return match view.opens_in.get() {
            Duration::ZERO => "free".to_owned(),
            // Plain requests do not wait for a job.
            due_in if view.purpose == Some(PurposeName::Job) => {
                format!("not held; its job is due in {}", brief(due_in))
            }
            opens_in => {
                format!("unavailable for another {} (interval or lock delay)", brief(opens_in))
            }
        };
    };
    let by = holder_name(first.holder.note.as_ref(), &first.holder.owner);
    let held_for = brief(first.holder.held_for.get());
    match view.holders.len() - 1 {
        0 => format!("held by {by} for {held_for}"),
        more => format!("held by {by} for {held_for} and {}", count(more, "other")),
    }
}

/// The state of a lock: `held for 2m10s`, `unavailable for 21h35m`, `free`.
fn describe_state(view: &LockView) -> String {
    match (view.holders.first(), view.opens_in.get()) {
        (Some(first), _) => format!("held for {}", brief(first.holder.held_for.get())),
        (None, Duration::ZERO) => "free".to_owned(),
        (None, opens_in) => format!("unavailable for {}", brief(opens_in)),
    }
}

/// Like [`describe_state`], with the words of elections and jobs: `leader, 2 on standby`, `failed (3), due in 21h35m`.
/// `late` is the state of a job that is overdue or hung.
pub(crate) fn describe_use(view: &LockView, late: Option<JobStateName>) -> String {
    let held_for = view.holders.first().map(|first| brief(first.holder.held_for.get()));
    match (view.purpose, held_for, &view.last_run) {
        (Some(PurposeName::Election), Some(_), _) => {
            format!("leader, {} on standby", view.standby.unwrap_or(0))
        }
        (_, Some(held_for), _) if late == Some(JobStateName::Hung) => {
            format!("hung, running for {held_for}")
        }
        (_, None, Some(last)) if late == Some(JobStateName::Overdue) => {
            format!("overdue, last run {}", describe_end(last))
        }
        (Some(PurposeName::Job), Some(held_for), _) if late == Some(JobStateName::Failed) => {
            format!("failed, running for {held_for}")
        }
        (Some(PurposeName::Job), Some(held_for), _) => format!("running for {held_for}"),
        (Some(PurposeName::Job), None, Some(last)) => match view.opens_in.get() {
            Duration::ZERO => format!("{}, due", describe_end(last)),
            due_in => format!("{}, due in {}", describe_end(last), brief(due_in)),
        },
        _ => describe_state(view),
    }
}

/// Whether a lock is held for ordinary work, or its job did not finish.
pub(crate) fn needs_attention(view: &LockView) -> bool {
    let run = view.last_run.as_ref().and_then(|last| last.run);
    match view.holders.is_empty() {
        true => run.is_some_and(|run| run.outcome != RunOutcome::Finished),
        false => view.purpose.is_none(),
    }
}

/// How a grant ended: `released`, `session ended`; of a job `finished`, `failed (3)`, `stopped`.
pub(crate) fn describe_end(past: &HistoryView) -> String {
    let ended = past.ended.as_str().replace('_', " ");
    match past.run {
        Some(Run { exit_status: Some(status), .. }) => format!("failed ({status})"),
        Some(run) if past.ended == EndedName::Released => run.outcome.to_string(),
        Some(run) => format!("{}, {ended}", run.outcome),
        None => ended,
    }
}

/// Whether the values differ: only then a column for them is useful.
pub(crate) fn have_different_values<T: PartialEq>(mut all: impl Iterator<Item = T>) -> bool {
    let first = all.next();
    all.any(|other| first.as_ref() != Some(&other))
}

/// What an operator requests of a holder: `within 30s by ops-key: "host goes down"`.
pub(crate) fn describe_recall(within: Duration, by: Option<&str>, reason: &str) -> String {
    let by = by.map(|by| format!(" by {}", clean(by))).unwrap_or_default();
    format!("within {}{by}: \"{}\"", brief(within), clean(reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn holder(note: &str) -> Holder {
        let holder = serde_json::json!({
            "token": 7, "mode": "exclusive", "owner": "o-1", "note": Note::new(note).ok(),
            "held_for": 130, "expires_in": 5,
        });
        serde_json::from_value(holder).unwrap()
    }

    #[test]
    fn conflict_names_the_holder() {
        let held = Held { holders: vec![holder("ann@ci-3")], ..Held::default() };
        assert_eq!(describe_conflict(&held), "held by ann@ci-3 for 2m10s");
        let held = Held { holders: vec![holder(""), holder("bob")], ..Held::default() };
        assert_eq!(describe_conflict(&held), "held by o-1 for 2m10s and 1 other");
    }

    #[test]
    fn delayed_lock_reports_when_it_is_available() {
        let held = Held { opens_in: Duration::from_secs(90), ..Held::default() };
        assert_eq!(
            describe_conflict(&held),
            "unavailable for another 1m30s (interval or lock delay)"
        );
    }
}
