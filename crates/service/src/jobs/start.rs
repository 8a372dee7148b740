//! The start of a job: from the request to the rules, and from their answer to the response.

use std::time::Duration;

use tenure_api::{
    BadReason, Grant, JobPlan, JobStart, PlanJobRequest, Seconds, StartJobRequest, Timestamp,
};
use tenure_core::job::{Schedule, SkipReason, Skipped, Start, StartAnswer, Warning, due_after};
use tenure_core::{LockName, Note, WallTime, limits};

use super::calendar::Calendar;
use super::view::{kind_name, skip_name};
use crate::{Error, duration_within};

/// Bounds of the TTL of a run. With the longest, a run outlasts an outage of six minutes, such as a reboot.
const RUN_TTL_MIN: Duration = Duration::from_secs(15);
const RUN_TTL_MAX: Duration = Duration::from_secs(600);
/// Scheduled times in a plan.
const PLANNED_TIMES: usize = 3;

pub(crate) fn plan(
    request: &PlanJobRequest,
    ttl_max: Duration,
    now: WallTime,
) -> Result<JobPlan, Error> {
    let (start, calendar) =
        read_schedule(request.every, &request.schedule, &request.time_zone, ttl_max, now)?;
    let length = start.period.map(|period| period.length()).or(request.every.map(Seconds::get));
    let mut plan = JobPlan::default();
    // A crashed run holds the lock for one TTL, which costs one more run at most.
    plan.ttl =
        Seconds(due_after(length.unwrap_or_default()).clamp(RUN_TTL_MIN, RUN_TTL_MAX).min(ttl_max));
    plan.next = calendar
        .iter()
        .flat_map(|it| it.times_after(now))
        .take(PLANNED_TIMES)
        .map(Timestamp)
        .collect();
    Ok(plan)
}

pub(crate) fn read_start(
    request: &StartJobRequest,
    ttl_max: Duration,
    now: WallTime,
) -> Result<Start, Error> {
    let (start, _) =
        read_schedule(request.every, &request.schedule, &request.time_zone, ttl_max, now)?;
    let retries = request.retries.unwrap_or(0);
    if retries > limits::JOB_RETRIES_MAX {
        let detail = format!("`retries` is a number from 0 to {}", limits::JOB_RETRIES_MAX);
        return Err(Error::field("retries", BadReason::Range, detail));
    }
    let waits_until =
        request.continuation.as_deref().map(str::parse).transpose().map_err(|_| {
            Error::field(
                "continuation",
                BadReason::Syntax,
                "`continuation` must be that of the previous response",
            )
        })?;
    Ok(Start {
        host: request
            .host
            .as_ref()
            .map(|host| Note::cleaned_to(host.as_str(), limits::JOB_HOST_BYTES_MAX)),
        retries,
        hung_after: duration_within(
            "hung_after",
            request.hung_after,
            Duration::from_millis(1),
            limits::TTL_MAX,
        )?,
        is_rerun: request.rerun.unwrap_or(false),
        waits_until: waits_until.map(WallTime),
        ..start
    })
}

pub(crate) fn response(name: &LockName, schedule: &Schedule, answer: StartAnswer) -> JobStart {
    let mut response = JobStart::default();
    response.warning = answer.warning.map(|warning| warning_text(name, schedule, &warning));
    match answer.result {
        Ok((granted, run)) => {
            response.started = true;
            response.grant = Some(Grant::of_one(granted, Duration::ZERO));
            response.kind = Some(kind_name(run.kind));
            response.scheduled_at = run.scheduled_at.map(Timestamp);
        }
        Err(skipped) => {
            response.reason = Some(skip_name(skipped.reason));
            response.message = Some(skip_text(name, &skipped));
            response.due_in = Some(Seconds(skipped.due_in));
            response.retry_after = skipped.wait.map(|wait| Seconds(wait.retry_after));
            response.continuation = skipped.wait.map(|wait| wait.until.0.to_string());
            response.holders = skipped.holders.into_iter().map(Into::into).collect();
        }
    }
    response
}

fn read_schedule(
    every: Option<Seconds>,
    expression: &Option<String>,
    time_zone: &Option<String>,
    ttl_max: Duration,
    now: WallTime,
) -> Result<(Start, Option<Calendar>), Error> {
    match (every, expression, time_zone) {
        (Some(_), Some(_), _) => Err(Error::exclusive("every", "schedule")),
        (Some(_), None, Some(_)) => Err(Error::exclusive("time_zone", "every")),
        (None, None, _) => {
            Err(Error::field("schedule", BadReason::Missing, "a job needs `schedule` or `every`"))
        }
        (Some(Seconds(every)), None, None) if due_after(every) > ttl_max => {
            let detail = format!(
                "`every` is too long: 90 % of it must be within this key's max_ttl of {} s",
                Seconds(ttl_max)
            );
            Err(Error::field("every", BadReason::Range, detail))
        }
        (Some(Seconds(every)), None, None) => Ok((Start::new(Schedule::Every(every), None), None)),
        (None, Some(expression), _) => {
            let calendar = Calendar::new(expression, time_zone.as_deref().unwrap_or("UTC"))?;
            let period = calendar.period_at(now).ok_or_else(|| {
                let detail = format!(
                    "`schedule` '{}' names a date that never comes",
                    Note::cleaned(expression)
                );
                Error::field("schedule", BadReason::Range, detail)
            })?;
            Ok((Start::new(calendar.schedule.clone(), Some(period)), Some(calendar)))
        }
    }
}

fn skip_text(name: &LockName, skipped: &Skipped) -> String {
    let holder = skipped.holders.first().map(|holder| {
        let who = holder.note.as_ref().map_or(holder.owner.as_str(), Note::as_str);
        format!("{who}, for {}", duration_text(holder.held_for))
    });
    match (skipped.reason, holder) {
        (SkipReason::Done, _) => {
            let ago = duration_text(skipped.ran_ago.unwrap_or_default());
            format!("{name} ran {ago} ago, due again in {}", duration_text(skipped.due_in))
        }
        (SkipReason::Running, Some(holder)) => format!("{name} is already running: {holder}"),
        (SkipReason::Held, Some(holder)) => {
            format!("{name} is due, but its lock is held by {holder}")
        }
        (_, None) => format!("{name} is due, but its lock has a delay or a waiter"),
    }
}

fn warning_text(name: &LockName, own: &Schedule, warning: &Warning) -> String {
    match warning {
        Warning::OtherSchedule(other) => {
            let host = other.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
            let (own, other) = (schedule_text(own), schedule_text(&other.schedule));
            format!(
                "{name} has the schedule {own} here, but {other} in an earlier start{host}: give all machines the same one"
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
    }
}

fn schedule_text(schedule: &Schedule) -> String {
    match schedule {
        Schedule::Every(every) => format!("every {} s", Seconds(*every)),
        Schedule::Calendar { expression, time_zone } => format!("'{expression}' ({time_zone})"),
    }
}

fn duration_text(span: Duration) -> String {
    match span.as_secs() {
        0 => format!("{}ms", span.as_millis()),
        seconds @ 1..60 => format!("{seconds}s"),
        seconds @ 60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds @ 3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{}d{:02}h", seconds / 86_400, seconds / 3600 % 24),
    }
}
