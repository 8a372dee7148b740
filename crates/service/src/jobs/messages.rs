//! What a start is told in words.

use tenure_api::{Seconds, brief};
use tenure_core::job::{Run, RunResult, Schedule, SkipReason, Skipped, Warning};
use tenure_core::{LockName, Note, RunEnd};

pub(super) fn skip_text(name: &LockName, skipped: &Skipped) -> String {
    let holder = skipped.holders.first().map(|holder| {
        let who = holder.note.as_ref().map_or(holder.owner.as_str(), Note::as_str);
        format!("{who}, for {}", brief(holder.held_for))
    });
    match (skipped.reason, holder) {
        (SkipReason::Done, _) if skipped.ran_ago.is_none() => {
            format!("{name} is due in {}", brief(skipped.due_in))
        }
        (SkipReason::Done, _) => {
            let ago = brief(skipped.ran_ago.unwrap_or_default());
            let failure = skipped.failure.as_ref().map(|run| format!(" and {}", failure_text(run)));
            let failure = failure.unwrap_or_default();
            format!("{name} ran {ago} ago{failure}, due again in {}", brief(skipped.due_in))
        }
        (SkipReason::Running, Some(holder)) => format!("{name} is already running: {holder}"),
        (SkipReason::Held, Some(holder)) => {
            format!("{name} is due, but its lock is held by {holder}")
        }
        (_, None) => format!(
            "{name} is due, but cannot start: its lock has a delay after its last holder, or another client waits for it"
        ),
    }
}

pub(super) fn failure_warning(name: &LockName, run: &Run) -> String {
    let host = run.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
    let outcome = failure_text(run);
    format!("{name} is skipped, although its last run{host} {outcome}; `rerun` repeats it")
}

pub(super) fn zone_warning(name: &LockName, zone: &Note, offset_seconds: i32) -> String {
    let (sign, minutes) =
        (if offset_seconds < 0 { '-' } else { '+' }, offset_seconds.unsigned_abs() / 60);
    format!(
        "{name} has its schedule in {zone}, but this machine's zone (UTC{sign}{:02}:{:02}) gives other times, so runs can be skipped: set `time_zone`",
        minutes / 60,
        minutes % 60
    )
}

pub(super) fn kept_zone_warning(name: &LockName, kept: &Note, own: &Note) -> String {
    format!(
        "{name} keeps its time zone {kept}, although this machine has {own}; `time_zone` changes it"
    )
}

/// A response has one warning.
pub(super) fn joined(warnings: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    warnings.into_iter().flatten().reduce(|all, next| format!("{all}. {next}"))
}

pub(super) fn warning_text(name: &LockName, own: &Schedule, warning: &Warning) -> String {
    match warning {
        Warning::OtherSchedule(other) => {
            let host = other.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
            let (own, other) = (schedule_text(own), schedule_text(&other.schedule));
            format!(
                "{name} has the schedule {own} here, but {other} in an earlier start{host}: give all machines the same one, or each schedule its own name"
            )
        }
        Warning::LongerInterval => format!(
            "{name} is skipped: its last run had a schedule with a longer interval, which applies until the next run (to end it now: tenure jobs remove)"
        ),
        Warning::ClockWentBack => format!(
            "{name}: the server's clock was set back since an earlier run, or the clocks of the servers differ; a run can be skipped or repeated"
        ),
        Warning::PeriodMissed => {
            format!("{name} has missed a run: its lock was held until the end of the period")
        }
        Warning::WaitPassed => {
            format!(
                "{name} is due, but skipped: its lock is held; `wait` sets how long a start waits"
            )
        }
    }
}

fn failure_text(run: &Run) -> String {
    match run.end.map(|(outcome, _)| outcome) {
        Some(RunResult::Reported(RunEnd::Failed(Some(status)))) => {
            format!("failed with exit status {status}")
        }
        Some(RunResult::Reported(RunEnd::Stopped) | RunResult::Broken) => "was stopped".into(),
        Some(RunResult::Lost) => "ended without a report".into(),
        _ => "failed".into(),
    }
}

fn schedule_text(schedule: &Schedule) -> String {
    match schedule {
        Schedule::Every(every) => format!("every {} s", Seconds(*every)),
        Schedule::Calendar { expression, time_zone } => format!("'{expression}' ({time_zone})"),
    }
}
