//! What `tenure schedule` prints. All times are in the zone of the job, or with an interval in that of this machine.

use std::cell::{Cell, RefCell};
use std::time::{Duration, SystemTime};

use jiff::tz::TimeZone;
use tenure::{Grant, RunOutcome};
use tenure_api::{JobDue, RunKindName, Timestamp, brief};
use tenure_core::{LockName, WallTime};
use tenure_service::Calendar;

use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::{connect_errors, job_options, local_time, output};

const OUTAGE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A shorter outage, such as a change of the leader, is not reported.
const REPORTED_OUTAGE_MIN: Duration = Duration::from_secs(2);
/// An outage is reported again when it has lasted twice as long, within these bounds.
const REMINDER_INTERVAL_MIN: Duration = Duration::from_secs(10);
const REMINDER_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// When a job runs.
pub(super) enum Times {
    Calendar(Box<Calendar>),
    Interval(Duration),
}

impl Times {
    pub(super) fn zone(&self) -> TimeZone {
        match self {
            Times::Calendar(calendar) => calendar.zone().clone(),
            Times::Interval(_) => local_time::local_zone(),
        }
    }
}

/// The lines of one job.
pub(super) struct Journal<'a> {
    name: &'a LockName,
    times: RefCell<Times>,
    is_quiet: bool,
    is_in_outage: Cell<bool>,
    has_had_contact: Cell<bool>,
}

impl<'a> Journal<'a> {
    pub(super) fn new(name: &'a LockName, times: Times, is_quiet: bool) -> Self {
        let (is_in_outage, has_had_contact) = Default::default();
        Journal { name, times: RefCell::new(times), is_quiet, is_in_outage, has_had_contact }
    }

    /// Prints the zone that the server has chosen, and uses it from now on.
    pub(super) fn report_schedule(&self, expression: &str, due: &JobDue) {
        self.has_had_contact.set(true);
        if let Ok(calendar) = Calendar::new(expression, &due.time_zone) {
            self.times.replace(Times::Calendar(Box::new(calendar)));
        }
        let next = Vec::from_iter(due.next.iter().map(|time| self.format((*time).into())));
        let schedule = match &*self.times.borrow() {
            Times::Calendar(_) => format!("'{expression}' in time zone {}", due.time_zone),
            Times::Interval(every) => format!("every {}", brief(*every)),
        };
        self.inform(&format!("{}: {schedule}", self.name));
        self.inform(&format!("{}: next {}", self.name, next.join(", ")));
    }

    pub(super) fn report_begin(&self, kind: RunKindName, grant: &Grant) {
        let kind = if kind == RunKindName::Scheduled { "run" } else { kind.as_str() };
        let time = grant.scheduled_at().map(|time| format!(" for {}", self.format(time)));
        self.inform(&format!("{}: {kind}{} begins", self.name, time.unwrap_or_default()));
    }

    pub(super) fn report_end(
        &self,
        outcome: &RunOutcome,
        took: Duration,
        scheduled_at: Option<SystemTime>,
    ) {
        let ended = match outcome {
            RunOutcome::Finished if self.is_quiet => return,
            RunOutcome::Finished => "finished".to_owned(),
            RunOutcome::Failed { exit_status: Some(status), .. } => {
                format!("failed (exit status {status})")
            }
            RunOutcome::Stopped(why) => format!("stopped ({why})"),
            _ => "failed".to_owned(),
        };
        // The clock of this machine can be behind that of the server.
        let now = SystemTime::now().max(scheduled_at.unwrap_or(SystemTime::UNIX_EPOCH));
        let next = match &*self.times.borrow() {
            Times::Calendar(calendar) => calendar.times_after(WallTime::of(now)).next(),
            // It depends on the last scheduled run, which another machine may have had.
            Times::Interval(_) => None,
        };
        let next = next.map(|time| format!("; next {}", self.format(Timestamp(time).into())));
        let took = brief(took);
        self.warn(&format!("{}: {ended} after {took}{}", self.name, next.unwrap_or_default()));
    }

    /// Prints an outage from time to time. Returns if something answers wrongly before the first contact: the server does not
    /// know the job then, so no alert would report the mistake.
    pub(super) async fn report_outages(&self, connection: &Connection) -> Failure {
        let mut reminder_at = Duration::ZERO;
        loop {
            tokio::time::sleep(OUTAGE_CHECK_INTERVAL).await;
            let Some(outage) = connection.outage() else { continue };
            let lasts = outage.lasts;
            if outage.is_wrong_answer
                && !self.has_had_contact.get()
                && lasts >= connection.connect_timeout()
            {
                return Failure::new(
                    Exit::Unavailable,
                    connect_errors::with_advice(&outage.why, "check the URL"),
                );
            }
            if lasts >= REPORTED_OUTAGE_MIN
                && (!self.is_in_outage.replace(true) || lasts >= reminder_at)
            {
                self.warn(&connection.describe_outage(&outage));
                reminder_at = lasts + lasts.clamp(REMINDER_INTERVAL_MIN, REMINDER_INTERVAL_MAX);
            }
        }
    }

    /// Prints the end of an outage, if its beginning was printed.
    pub(super) fn report_recovery(&self) {
        if self.is_in_outage.take() {
            self.warn("the server responds again");
        }
    }

    pub(super) fn is_in_outage(&self) -> bool {
        self.is_in_outage.get()
    }

    /// Prints a line, except with `--quiet`.
    pub(super) fn inform(&self, text: &str) {
        if !self.is_quiet {
            self.warn(text);
        }
    }

    pub(super) fn warn(&self, text: &str) {
        let now = local_time::format_in(SystemTime::now(), &self.times.borrow().zone(), "%F %T");
        output::print_message(&format!("{now} {}", output::clean(&reword(text))));
    }

    fn format(&self, time: SystemTime) -> String {
        let text = local_time::format_in(time, &self.times.borrow().zone(), "%a %F %T");
        text.strip_suffix(":00").unwrap_or(&text).to_owned()
    }
}

/// A text of the server, with the words of this command in place of fields.
pub(super) fn reword(text: &str) -> String {
    let text = text
        .replace("`schedule`", "the schedule")
        .replace("`rerun`", "tenure jobs rerun")
        .replace("`host_time_zone`", "this machine's time zone");
    job_options::with_flag_names(&text)
}
