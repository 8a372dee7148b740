//! Times as people type and read them: in the time zone of this machine.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::civil::{Date, DateTime, Time, datetime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase};
use tenure_api::{Seconds, Timestamp};

use crate::failure::Failure;

const FORMS: &str = "give a duration before now (10m), a time of day (03:12), or a date and time (2026-12-26T03:12)";
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
const SECOND: Duration = Duration::from_secs(1);

/// A time in the past, for a flag.
pub(crate) fn parse(text: &str) -> Result<SystemTime, String> {
    parse_at(text.trim(), SystemTime::now(), &local_zone()).ok_or_else(|| FORMS.to_owned())
}

/// Rejects an empty range. A time of day that has not come yet is that of yesterday.
pub(crate) fn check_order(
    since: Option<SystemTime>,
    until: Option<SystemTime>,
) -> Result<(), Failure> {
    let Some(range) = since.zip(until).filter(|(since, until)| until < since) else {
        return Ok(());
    };
    let (since, until) = (format(range.0), format(range.1));
    Err(Failure::usage(format!("--until ({until}) must not be before --since ({since})")))
}

/// The time of day, with the date if that is not today.
pub(crate) fn format(time: SystemTime) -> String {
    format_at(time, SystemTime::now(), &local_zone())
}

/// The zone that a server has accepted under this name; UTC if this machine does not know it.
pub(crate) fn zone_named(name: &str) -> TimeZone {
    let name = name.trim();
    TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name)).unwrap_or(TimeZone::UTC)
}

/// A time in a zone, in a format of strftime(3).
pub(crate) fn format_in(time: SystemTime, zone: &TimeZone, form: &str) -> String {
    let time = jiff::Timestamp::try_from(time).unwrap_or(jiff::Timestamp::MAX);
    time.to_zoned_datetime(zone.clone()).strftime(form).to_string()
}

/// The zone in `TZ`; that of the system if `TZ` names none; otherwise UTC.
pub(crate) fn local_zone() -> TimeZone {
    let zone = TimeZone::try_system().or_else(|_| TimeZone::try_system_with_tz_env(None));
    zone.unwrap_or(TimeZone::UTC)
}

fn format_at(time: SystemTime, now: SystemTime, zone: &TimeZone) -> String {
    let time = in_zone(time, zone);
    let is_today = time.date() == in_zone(now, zone).date();
    time.strftime(if is_today { "%T" } else { "%F %T" }).to_string()
}

fn parse_at(text: &str, now: SystemTime, zone: &TimeZone) -> Option<SystemTime> {
    if let Ok(Seconds(ago)) = text.parse() {
        return now.checked_sub(ago);
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.into());
    }
    if let Some(time) = parse_time(text) {
        let now = in_zone(now, zone);
        let date = if time > now.time() { now.date().yesterday().ok()? } else { now.date() };
        return from_zone(date.to_datetime(time), zone);
    }
    let with_t = text.replacen(' ', "T", 1).replace('\u{2212}', "-");
    let (date, rest) = with_t.split_once('T').unwrap_or((&with_t, "00:00"));
    let (time, offset) = rest.split_at(rest.find(['+', '-', 'Z', 'z']).unwrap_or(rest.len()));
    let local = Date::strptime("%Y -%m -%d ", date).ok()?.to_datetime(parse_time(time)?);
    match offset {
        "" => from_zone(local, zone),
        _ => format!("{local}{offset}").parse::<Timestamp>().ok().map(Into::into),
    }
}

/// `3:12`, `03:12:05` or `03:12:05.250`.
fn parse_time(text: &str) -> Option<Time> {
    ["%H :%M ", "%H :%M :%S%.f "].iter().find_map(|form| Time::strptime(form, text).ok())
}

/// What the clocks of a zone show at a time.
fn in_zone(time: SystemTime, zone: &TimeZone) -> DateTime {
    let limit = if time < UNIX_EPOCH { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX };
    zone.to_datetime(time.try_into().unwrap_or(limit))
}

/// When the clocks of a zone show this: the second time if they repeat it. Of a range that they skip, only the
/// beginning exists.
fn from_zone(local: DateTime, zone: &TimeZone) -> Option<SystemTime> {
    let is_ambiguous = |local| zone.to_ambiguous_timestamp(local).is_ambiguous();
    let offset = match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { after: offset, .. } => {
            offset
        }
        AmbiguousOffset::Gap { before, .. } if !is_ambiguous(local.saturating_sub(SECOND)) => {
            before
        }
        AmbiguousOffset::Gap { .. } => return None,
    };
    let since_epoch = local.duration_since(EPOCH) - offset.duration_since(Offset::UTC);
    match since_epoch.is_negative() {
        true => UNIX_EPOCH.checked_sub(since_epoch.unsigned_abs()),
        false => UNIX_EPOCH.checked_add(since_epoch.unsigned_abs()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SystemTime {
        text.parse::<Timestamp>().unwrap().into()
    }

    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    #[test]
    fn times_are_local_and_in_the_past() {
        let now = at("2026-12-26T03:30:00+01:00");
        let cases = [
            ("10m", "2026-12-26T02:20:00Z"),
            ("03:12", "2026-12-26T02:12:00Z"),
            ("23:59:30", "2026-12-25T22:59:30Z"),
            ("2026-12-24 03:12", "2026-12-24T02:12:00Z"),
            ("2026-12-24T03:12+02:00", "2026-12-24T01:12:00Z"),
            ("2026-12-24T03:12Z", "2026-12-24T03:12:00Z"),
            ("2026-12-24 03:12:05 -0100", "2026-12-24T04:12:05Z"),
            ("2026-12-24 3:12 \u{2212}01:00", "2026-12-24T04:12:00Z"),
            ("2026-12-24", "2026-12-23T23:00:00Z"),
            ("2026-12-24T03:12:00Z", "2026-12-24T03:12:00Z"),
            ("3:12", "2026-12-26T02:12:00Z"),
            ("2026-7-4 3:12:05.25", "2026-07-04T01:12:05.250Z"),
            ("2026-12-24T03:12+02", "2026-12-24T01:12:00Z"),
            ("2026-10-25 02:30", "2026-10-25T01:30:00Z"),
            ("2026-03-29 02:00", "2026-03-29T01:00:00Z"),
            ("9999-12-31", "9999-12-30T23:00:00Z"),
        ];
        for (text, time) in cases {
            assert_eq!(parse_at(text, now, &berlin()), Some(at(time)), "{text}");
        }
    }

    #[test]
    fn times_that_do_not_exist_are_rejected() {
        for text in ["yesterday", "24:00", "2026-02-30", "2026-03-29 02:30", "2026-12-24T03:12+2"] {
            assert_eq!(parse_at(text, UNIX_EPOCH, &berlin()), None, "{text}");
        }
    }

    #[test]
    fn date_is_shown_unless_it_is_today_in_the_zone() {
        let shown = |time| format_at(at(time), at("2026-12-26T03:30:00Z"), &berlin());
        assert_eq!(shown("2026-12-25T23:00:00.900Z"), "00:00:00");
        assert_eq!(shown("2026-12-25T22:59:59Z"), "2026-12-25 23:59:59");
    }
}
