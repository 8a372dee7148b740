//! Turns a cron expression and a time zone into periods.

use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use tenure_api::BadReason;
use tenure_core::job::{Period, Schedule};
use tenure_core::{Note, WallTime};

use crate::Error;

/// Longest cron expression in bytes.
const EXPRESSION_BYTES_MAX: usize = 512;
/// Longest time by which a period begins before its scheduled time.
const EARLY_START_MAX: Duration = Duration::from_secs(120);
/// Periods that are counted one by one. A higher number is estimated from these.
const COUNTED_PERIODS_MAX: u64 = 100;

/// 40 years before the last year that the cron library searches. Every existing date comes within them.
const NEAR_END_OF_SEARCH: WallTime =
    WallTime((croner::YEAR_UPPER_LIMIT as u64 - 40 - 1970) * 31_556_952_000);

pub(crate) struct Calendar {
    cron: Cron,
    zone: TimeZone,
    /// Without differences in spacing and case.
    pub(crate) schedule: Schedule,
}

impl Calendar {
    pub(crate) fn new(expression: &str, time_zone: &str) -> Result<Self, Error> {
        let fields: Vec<&str> = expression.split_whitespace().collect();
        let expression = fields.join(" ").to_ascii_lowercase();
        let cron = parse(&expression, &fields).map_err(|why| {
            let shown = Note::cleaned_to(&expression, 60);
            Error::field(
                "schedule",
                BadReason::Syntax,
                format!("`schedule` '{shown}' is not a cron expression: {why}"),
            )
        })?;
        let zone = find_zone(time_zone.trim())?;
        let time_zone = Note::cleaned(zone.iana_name().unwrap_or(time_zone));
        Ok(Calendar {
            cron,
            zone,
            schedule: Schedule::Calendar { expression: Note::cleaned(&expression), time_zone },
        })
    }

    /// The period that contains a date. `None` if the expression names no date that exists.
    pub(crate) fn period_at(&self, date: WallTime) -> Option<Period> {
        // From `date`, the search for February 30 would visit 3,000 years.
        self.next_after(NEAR_END_OF_SEARCH)?;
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

    /// The scheduled times after a date.
    pub(crate) fn times_after(&self, date: WallTime) -> impl Iterator<Item = WallTime> {
        std::iter::successors(self.next_after(date), |last| self.next_after(*last))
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
        let second = Timestamp::from_second(i64::try_from(date.0 / 1000).ok()?).ok()?;
        Some(second.to_zoned_datetime(self.zone.clone()))
    }
}

fn parse(expression: &str, fields: &[&str]) -> Result<Cron, String> {
    if expression.len() > EXPRESSION_BYTES_MAX
        || !expression.bytes().all(|byte| matches!(byte, b' '..=b'~'))
    {
        return Err(format!("it may have {EXPRESSION_BYTES_MAX} ASCII characters at most"));
    }
    let needs_both_days = match fields {
        [name] if name.starts_with('@') => false,
        [first, ..] if first.contains("TZ=") => return Err("give the zone in `time_zone`".into()),
        // As in cron, which starts the job: `*/2` does not make the two fields alternatives.
        [_, _, day, _, weekday] | [_, _, _, day, _, weekday] => {
            day.starts_with('*') || weekday.starts_with('*')
        }
        _ => {
            return Err(
                "it needs five fields, such as '15 2 * * *', or six with seconds first".into()
            );
        }
    };
    let parser = CronParser::builder().sloppy_ranges(true).dom_and_dow(needs_both_days);
    parser
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build()
        .parse(expression)
        .map_err(|why| why.to_string())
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

fn date_of(time: ZonedDateTime) -> WallTime {
    // A clock that was reset to 1970 has its last scheduled time before that.
    WallTime(u64::try_from(time.timestamp().as_millisecond()).unwrap_or(0))
}
