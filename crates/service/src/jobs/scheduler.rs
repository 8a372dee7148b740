//! The wait of a scheduler: from its request and the stored job to what it is told.

use tenure_api::{BadReason, JobDue, Seconds, StartJobRequest, Timestamp, WaitForJobRequest};
use tenure_core::job::{Job, JobAction, Start, Warning};
use tenure_core::{LockName, WallTime, limits};

use super::calendar::{Calendar, stored_zone};
use super::{messages, start};
use crate::Error;

/// What follows from a request at one moment.
#[derive(Debug)]
pub(crate) struct Outlook {
    pub(crate) response: JobDue,
    /// When the client is due, unless the job changes.
    pub(crate) due_at: WallTime,
    /// To be executed before the response is sent.
    pub(crate) declaration: Option<JobAction>,
}

pub(crate) fn outlook(
    name: &LockName,
    request: &WaitForJobRequest,
    job: Option<&Job>,
    now: WallTime,
) -> Result<Outlook, Error> {
    let asked_at = request.after.as_deref().map(read_cursor).transpose()?;
    if let Some(every) = request.every {
        return outlook_of_interval(request, every, job, asked_at, now);
    }
    let (calendar, zone_warning) = calendar(name, request, job)?;
    let mut start = start_request(request);
    start.schedule = Some(calendar.expression.to_string());
    start.time_zone = Some(calendar.time_zone.to_string());
    let start = start::read_start(&start, job, limits::TTL_MAX, now)?;
    let due_at = job
        .and_then(|job| job.next_start(&start, now, asked_at))
        .or_else(|| calendar.times_after(asked_at.unwrap_or(now)).next())
        .unwrap_or(now);

    let mut response = JobDue::default();
    response.due = due_at <= now;
    response.cursor = now.0.to_string();
    response.time_zone = calendar.time_zone.to_string();
    response.next = start::next_times(&calendar, now);
    // A start stores its schedule itself.
    let declares = !response.due && (asked_at.is_none() || job.is_none());
    if asked_at.is_none() {
        let other =
            job.map(|job| &job.declared).filter(|it| declares && it.schedule != start.schedule);
        let other = other.cloned().map(Warning::OtherSchedule);
        let changed = other.map(|other| messages::warning_text(name, &start.schedule, &other));
        response.warning = messages::joined([calendar.warning(), zone_warning, changed]);
    }
    let (period, terms) = (Some(calendar.last_period(now)?), start.terms.unwrap_or_default());
    let declaration = JobAction::Declare(Start { period, terms: None, ..start }, terms);
    Ok(Outlook { response, due_at, declaration: declares.then_some(declaration) })
}

/// The first wait is always due: its start stores the schedule, and runs or is skipped as that of `once`.
fn outlook_of_interval(
    request: &WaitForJobRequest,
    every: Seconds,
    job: Option<&Job>,
    asked_at: Option<WallTime>,
    now: WallTime,
) -> Result<Outlook, Error> {
    let start = start::read_start(&start_request(request), job, limits::TTL_MAX, now)?;
    let due_at = job.and_then(|job| job.next_start(&start, now, asked_at)).unwrap_or(now).max(now);
    let times = std::iter::successors(Some(due_at), |time| Some(time.after(every.get())));
    let mut response = JobDue::default();
    response.due = due_at == now || asked_at.is_none();
    response.cursor = now.0.to_string();
    response.time_zone = "UTC".to_owned();
    response.next = times.take(start::PLANNED_TIMES).map(Timestamp).collect();
    Ok(Outlook { response, due_at, declaration: None })
}

fn calendar(
    name: &LockName,
    request: &WaitForJobRequest,
    job: Option<&Job>,
) -> Result<(Calendar, Option<String>), Error> {
    let expression = request.schedule.as_ref().ok_or_else(|| Error::missing("schedule"))?;
    let zone = request.time_zone.as_ref().or(request.host_time_zone.as_ref());
    let own = Calendar::new(expression, zone.map_or("UTC", String::as_str))?;
    match stored_zone(job).filter(|_| request.time_zone.is_none()) {
        Some(stored) if stored != own.time_zone.as_str() => {
            let kept = Calendar::new(expression, stored)?;
            let warning = messages::kept_zone_warning(name, &kept.time_zone, &own.time_zone);
            Ok((kept, Some(warning)))
        }
        _ => Ok((own, None)),
    }
}

/// The start that the client sends when it is due.
fn start_request(request: &WaitForJobRequest) -> StartJobRequest {
    let mut start = StartJobRequest::default();
    start.every = request.every;
    start.schedule.clone_from(&request.schedule);
    start.time_zone.clone_from(&request.time_zone);
    start.host.clone_from(&request.host);
    (start.retries, start.overdue_after) = (request.retries, request.overdue_after);
    start.scheduler = Some(true);
    start
}

fn read_cursor(text: &str) -> Result<WallTime, Error> {
    text.parse().map(WallTime).map_err(|_| {
        Error::field(
            "after",
            BadReason::Syntax,
            "`after` must be the `cursor` of the previous response",
        )
    })
}
