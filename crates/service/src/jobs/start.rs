//! The start of a job: from the request to the rules, and from their answer to the response.

use std::time::Duration;

use tenure_api::{
    BadReason, Grant, JobPlan, JobStart, PlanJobRequest, Seconds, StartJobRequest, Timestamp,
};
use tenure_core::job::{Job, Schedule, Start, StartAnswer, StartTerms, Warning, due_after};
use tenure_core::{LockName, Note, RequestKey, WallTime, limits};

use super::calendar::{Calendar, stored_zone};
use super::continuation::Continuation;
use super::messages;

use super::view::{kind_name, skip_name};
use crate::{Error, duration_within};

/// Bounds of the TTL of a run. With the longest, a run outlasts an outage of six minutes, such as a reboot.
const RUN_TTL_MIN: Duration = Duration::from_secs(15);
const RUN_TTL_MAX: Duration = Duration::from_secs(600);
/// Scheduled times in a plan.
pub(super) const PLANNED_TIMES: usize = 3;
const MILLISECOND: Duration = Duration::from_millis(1);
const HALF_YEAR: Duration = Duration::from_secs(182 * 86_400);

pub(crate) fn plan(
    request: &PlanJobRequest,
    job: Option<&Job>,
    ttl_max: Duration,
    now: WallTime,
) -> Result<JobPlan, Error> {
    let (start, calendar) =
        read_schedule(request.every, &request.schedule, &request.time_zone, job, ttl_max, now)?;
    let length = start.period.map(|period| period.length()).or(request.every.map(Seconds::get));
    let mut plan = JobPlan::default();
    // A crashed run holds the lock for one TTL, which costs one more run at most.
    plan.ttl =
        Seconds(due_after(length.unwrap_or_default()).clamp(RUN_TTL_MIN, RUN_TTL_MAX).min(ttl_max));
    if let Some(calendar) = calendar {
        (plan.next, plan.warning) = (next_times(&calendar, now), calendar.warning());
        plan.time_zone = Some(calendar.time_zone.to_string());
        plan.needs_time_zone = request.time_zone.is_none() && stored_zone(job).is_none();
    }
    Ok(plan)
}

pub(crate) fn read_start(
    request: &StartJobRequest,
    job: Option<&Job>,
    ttl_max: Duration,
    now: WallTime,
) -> Result<Start, Error> {
    let (start, _) =
        read_schedule(request.every, &request.schedule, &request.time_zone, job, ttl_max, now)?;
    let retries = request.retries.unwrap_or(0);
    if retries > limits::JOB_RETRIES_MAX {
        let detail =
            format!("`retries` must be from 0 to {}, not {retries}", limits::JOB_RETRIES_MAX);
        return Err(Error::field("retries", BadReason::Range, detail));
    }
    let continuation = Continuation::of(request)?;
    Ok(Start {
        host: request
            .host
            .as_ref()
            .map(|host| Note::cleaned_to(host.as_str(), limits::JOB_HOST_BYTES_MAX)),
        retries,
        hung_after: duration_within(
            "hung_after",
            request.hung_after,
            MILLISECOND,
            limits::TTL_MAX,
        )?,
        is_rerun: request.rerun.unwrap_or(false),
        waits_until: continuation.map(|it| it.until),
        terms: Some(read_terms(request, &start)?),
        ..start
    })
}

/// A start that is asked to wait in the queue keeps the place with `place_id`.
pub(crate) fn response(
    name: &LockName,
    request: &StartJobRequest,
    start: &Start,
    answer: StartAnswer,
    place_id: u64,
    now: WallTime,
) -> JobStart {
    let mut response = JobStart::default();
    response.warning = warning(name, request, start, &answer, now);
    match answer.result {
        Ok((granted, run)) => {
            response.started = true;
            response.grant = Some(Grant::of_one(granted, Duration::ZERO));
            response.kind = Some(kind_name(run.kind));
            response.scheduled_at = run.scheduled_at.map(Timestamp);
        }
        Err(mut skipped) => {
            // The rules report the end of the last run's period, which may be that of an earlier schedule.
            if let (Schedule::Every(every), Some(ran_ago)) = (&start.schedule, skipped.ran_ago) {
                skipped.due_in = skipped.due_in.min(due_after(*every).saturating_sub(ran_ago));
            }
            response.reason = Some(skip_name(skipped.reason));
            response.message = Some(messages::skip_text(name, &skipped));
            response.failed = skipped.failure.map(|_| true);
            response.due_in = Some(Seconds(skipped.due_in));
            response.retry_after = skipped.wait.map(|wait| Seconds(wait.retry_after));
            response.continuation =
                skipped.wait.map(|wait| Continuation::new(wait, place_id).to_string());
            response.holders = skipped.holders.into_iter().map(Into::into).collect();
        }
    }
    response
}

pub(super) fn next_times(calendar: &Calendar, now: WallTime) -> Vec<Timestamp> {
    calendar.times_after(now).take(PLANNED_TIMES).map(Timestamp).collect()
}

fn warning(
    name: &LockName,
    request: &StartJobRequest,
    start: &Start,
    answer: &StartAnswer,
    now: WallTime,
) -> Option<String> {
    let (skipped, is_first) = (answer.result.as_ref().err(), request.continuation.is_none());
    let is_waiting = skipped.is_some_and(|it| it.wait.is_some());
    if is_waiting && !is_first {
        return None;
    }
    let of_rules = answer.warning.as_ref().map(|warning| {
        let text = messages::warning_text(name, &start.schedule, warning);
        let is_skipped =
            matches!(warning, Warning::OtherSchedule(_)) && skipped.is_some() && !is_waiting;
        if is_skipped { text + ". This start is skipped" } else { text }
    });
    // A scheduler reports each skip, and has no exit status that could hide the failure.
    let failure =
        skipped.and_then(|it| it.failure.as_ref()).filter(|_| request.scheduler != Some(true));
    messages::joined([
        of_rules,
        failure.map(|run| messages::failure_warning(name, run)),
        zone_warning(name, request, &start.schedule, now),
    ])
}

/// Says so if a schedule without a zone would have other times in the client's zone.
fn zone_warning(
    name: &LockName,
    request: &StartJobRequest,
    schedule: &Schedule,
    now: WallTime,
) -> Option<String> {
    let is_checked = request.time_zone.is_none() && request.continuation.is_none();
    let offsets = request.utc_offsets.filter(|_| is_checked)?;
    let Schedule::Calendar { expression, time_zone } = schedule else { return None };
    let calendar = Calendar::new(expression.as_str(), time_zone.as_str()).ok()?;
    let mut seasons = offsets.into_iter().zip([now, now.after(HALF_YEAR)]);
    let (offset, _) = seasons.find(|(offset, date)| calendar.differs_at_offset(*offset, *date))?;
    Some(messages::zone_warning(name, time_zone, offset))
}

fn read_terms(request: &StartJobRequest, start: &Start) -> Result<StartTerms, Error> {
    let (wait, is_scheduler) = (request.wait.map(Seconds::get), request.scheduler == Some(true));
    let group = (request.hold.is_some() || wait.is_some() || is_scheduler).then(|| {
        let ends = start.period.map(|period| period.ends.0);
        let fields = (&start.schedule, ends, wait, request.rerun == Some(true));
        RequestKey::of(&[&serde_json::to_vec(&fields).expect("it is plain data")]).short()
    });
    let overdue_after =
        duration_within("overdue_after", request.overdue_after, MILLISECOND, limits::TTL_MAX)?;
    Ok(StartTerms { group, wait, overdue_after, is_scheduler })
}

fn read_schedule(
    every: Option<Seconds>,
    expression: &Option<String>,
    time_zone: &Option<String>,
    job: Option<&Job>,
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
            let zone = time_zone.as_deref().or(stored_zone(job)).unwrap_or("UTC");
            let calendar = Calendar::new(expression, zone)?;
            Ok((Start::new(calendar.schedule(), Some(calendar.period_at(now)?)), Some(calendar)))
        }
    }
}
