//! Turns a cron expression and a time zone into periods.

use std::time::Duration;

use croner::Cron;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use tenure_api::BadReason;
use tenure_core::job::{Job, Period, Schedule};
use tenure_core::{Note, WallTime};

use super::{dialect, messages};
use crate::Error;

/// Longest time by which a period begins before its scheduled time.
const EARLY_START_MAX: Duration = Duration::from_secs(120);
/// Periods that are counted one by one. A higher number is estimated from these.
const COUNTED_PERIODS_MAX: u64 = 100;
/// Clients differ in how long half a year is, and the clocks can change in between.
const OFFSET_DATE_SLACK: Duration = Duration::from_secs(3 * 86_400);

/// 40 years before the last year that the cron library searches. Every existing date comes within them.
const NEAR_END_OF_SEARCH: WallTime =
    WallTime((croner::YEAR_UPPER_LIMIT as u64 - 40 - 1970) * 31_556_952_000);

/// A cron expression in a time zone.
#[derive(Clone, Debug)]
pub struct Calendar {
    cron: Cron,
    zone: TimeZone,
    /// Without differences in spacing and case.
    pub(super) expression: Note,
    pub(super) time_zone: Note,
}

impl Calendar {
    /// An error if either is invalid, or if the expression names no date that exists.
    pub fn new(expression: &str, time_zone: &str) -> Result<Self, Error> {
        let fields: Vec<&str> = expression.split_whitespace().collect();
        let expression = fields.join(" ").to_ascii_lowercase();
        let cron = dialect::parse(&expression).map_err(|why| {
            let shown = Note::cleaned_to(&expression, 60);
            Error::field(
                "schedule",
                BadReason::Syntax,
                format!("`schedule` '{shown}' is not a cron expression: {why}"),
            )
        })?;
        let zone = find_zone(time_zone.trim())?;
        let time_zone = Note::cleaned(zone.iana_name().unwrap_or(time_zone));
        let calendar = Calendar { cron, zone, expression: Note::cleaned(&expression), time_zone };
        // From today, the search for February 30 would visit 3,000 years.
        calendar.next_after(NEAR_END_OF_SEARCH).ok_or_else(|| calendar.date_error())?;
        Ok(calendar)
    }

    /// Its time zone.
    pub fn zone(&self) -> &TimeZone {
        &self.zone
    }

    /// Says so if a step is no interval, or if a common scheduler reads the expression in another way.
    pub fn warning(&self) -> Option<String> {
        let expression = self.expression.as_str();
        messages::joined([dialect::step_warning(expression), dialect::warning(expression)])
    }

    /// The scheduled times after a date.
    pub fn times_after(&self, date: WallTime) -> impl Iterator<Item = WallTime> {
        std::iter::successors(self.next_after(date), |last| self.next_after(*last))
    }

    pub(crate) fn schedule(&self) -> Schedule {
        Schedule::Calendar {
            expression: self.expression.clone(),
            time_zone: self.time_zone.clone(),
        }
    }

    /// Whether the expression has other times on a machine that is so many seconds ahead of UTC at about this date.
    pub(super) fn differs_at_offset(&self, seconds: i32, date: WallTime) -> bool {
        let offset_at = |date| Some(self.zone.to_offset(timestamp_of(date)?));
        let nearby = [date.before(OFFSET_DATE_SLACK), date.after(OFFSET_DATE_SLACK)].map(offset_at);
        let (Some(own), Ok(other)) = (nearby[0], Offset::from_seconds(seconds)) else {
            return false;
        };
        if nearby.contains(&Some(other)) {
            return false;
        }
        let [own, other] =
            [own, other].map(|offset| Calendar { zone: TimeZone::fixed(offset), ..self.clone() });
        // A difference shows after a gap between two times. These dates fall into any gap of a minute, an hour or a day.
        let steps = [(60, 60), (3_600, 24), (86_400, 366)].into_iter();
        let mut dates = steps.flat_map(|(step, count)| {
            (0..count).map(move |number| date.after(Duration::from_secs(number * step)))
        });
        dates.any(|date| own.next_after(date) != other.next_after(date))
    }

    /// The period that contains a date.
    pub(crate) fn period_at(&self, date: WallTime) -> Result<Period, Error> {
        self.find_period(date).ok_or_else(|| self.date_error())
    }

    /// The period of the last scheduled time that has come.
    pub(super) fn last_period(&self, date: WallTime) -> Result<Period, Error> {
        self.period_at(self.last_until(date).unwrap_or(date))
    }

    fn find_period(&self, date: WallTime) -> Option<Period> {
        let (next, last) = (self.next_after(date)?, self.last_until(date)?);
        let (previous, scheduled_at, next_at) = if date < boundary(last, next) {
            (self.last_until(last.before(Duration::from_secs(1)))?, last, next)
        } else {
            (last, next, self.next_after(next)?)
        };
        let (begins, ends) = (boundary(previous, scheduled_at), boundary(scheduled_at, next_at));
        Some(Period {
            begins,
            scheduled_at,
            ends,
            next_at,
            next_ends: boundary(next_at, self.next_after(next_at)?),
        })
    }

    fn date_error(&self) -> Error {
        let detail = format!(
            "`schedule` '{}' names a date that never comes: check its day and month",
            self.expression
        );
        Error::field("schedule", BadReason::Range, detail)
    }

    /// The number of periods that are scheduled after `from` and have ended at `to`.
    pub(crate) fn count_periods(&self, from: WallTime, to: WallTime) -> u64 {
        let mut times = self.times_after(from);
        let Some(first) = times.next() else { return 0 };
        let mut last = first;
        for count in 0..COUNTED_PERIODS_MAX {
            match times.next() {
                Some(next) if boundary(last, next) <= to => last = next,
                _ => return count,
            }
        }
        COUNTED_PERIODS_MAX + to.0.saturating_sub(last.0) * COUNTED_PERIODS_MAX / (last.0 - first.0)
    }

    fn next_after(&self, date: WallTime) -> Option<WallTime> {
        self.cron
            .find_next_occurrence(&self.local(date)?, false)
            .ok()
            .map(date_of)
            .filter(|next| *next > date)
    }

    fn last_until(&self, date: WallTime) -> Option<WallTime> {
        self.cron.find_previous_occurrence(&self.local(date)?, true).ok().map(date_of)
    }

    fn local(&self, date: WallTime) -> Option<ZonedDateTime> {
        Some(timestamp_of(date)?.to_zoned_datetime(self.zone.clone()))
    }
}

/// The zone for requests that name none. If each machine brought its own, the job would run once for each zone.
pub(crate) fn stored_zone(job: Option<&Job>) -> Option<&str> {
    match &job?.declared.schedule {
        Schedule::Calendar { time_zone, .. } => Some(time_zone.as_str()),
        Schedule::Every(_) => None,
    }
}

/// Prefers the zones of the system, which are updated without a new program.
fn find_zone(name: &str) -> Result<TimeZone, Error> {
    let zone = TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
    // `localtime` can be another zone on each server.
    zone.ok()
        .filter(|zone| !zone.is_unknown() && !name.eq_ignore_ascii_case("localtime"))
        .ok_or_else(|| {
            let detail = format!(
                "`time_zone` '{}' is unknown: use a name such as Europe/Berlin or UTC",
                Note::cleaned_to(name, 60)
            );
            Error::field("time_zone", BadReason::Range, detail)
        })
}

/// Where the period of `next` begins.
fn boundary(last: WallTime, next: WallTime) -> WallTime {
    next.before((next.since(last) / 10).min(EARLY_START_MAX))
}

/// In whole seconds.
fn timestamp_of(date: WallTime) -> Option<Timestamp> {
    Timestamp::from_second(i64::try_from(date.0 / 1000).ok()?).ok()
}

fn date_of(time: ZonedDateTime) -> WallTime {
    // A clock that was reset to 1970 has its last scheduled time before that.
    WallTime(u64::try_from(time.timestamp().as_millisecond()).unwrap_or(0))
}
