//! Times as people type and read them: in the time zone of this machine.

use std::time::SystemTime;

use chrono::{DateTime, Days, Local, NaiveDateTime, NaiveTime, TimeZone};
use tenure_api::{Seconds, Timestamp};

use crate::failure::Failure;

const FORMS: &str = "give a duration before now (10m), a time of day (03:12), or a date and time (2026-12-26T03:12)";

/// A time in the past, for a flag.
pub(crate) fn parse(text: &str) -> Result<SystemTime, String> {
    parse_at(text.trim(), &Local::now()).ok_or_else(|| FORMS.to_owned())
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
    Err(Failure::usage(format!("--until ({until}) is before --since ({since})")))
}

/// The time of day, with the date if that is not today.
pub(crate) fn format(time: SystemTime) -> String {
    let time = DateTime::<Local>::from(time);
    let is_today = time.date_naive() == Local::now().date_naive();
    time.format(if is_today { "%H:%M:%S" } else { "%Y-%m-%d %H:%M:%S" }).to_string()
}

fn parse_at<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Option<SystemTime> {
    if let Ok(Seconds(ago)) = text.parse() {
        return SystemTime::from(now.clone()).checked_sub(ago);
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.into());
    }
    let with_t = text.replacen(' ', "T", 1);
    let with_offset = |form: &&str| DateTime::parse_from_str(&with_t, form).ok();
    if let Some(time) = ["%FT%R%#z", "%FT%T%#z"].iter().find_map(with_offset) {
        return Some(time.into());
    }
    let local = match text.parse::<NaiveTime>() {
        Ok(time) => {
            let days = Days::new(u64::from(time > now.time()));
            now.date_naive().checked_sub_days(days)?.and_time(time)
        }
        Err(_) => {
            let rests = ["", ":00", "T00:00:00"];
            rests.iter().find_map(|rest| format!("{with_t}{rest}").parse::<NaiveDateTime>().ok())?
        }
    };
    Some(now.timezone().from_local_datetime(&local).earliest()?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_local_and_in_the_past() {
        let now = DateTime::parse_from_rfc3339("2026-12-26T03:30:00+01:00").unwrap();
        let cases = [
            ("10m", "2026-12-26T02:20:00Z"),
            ("03:12", "2026-12-26T02:12:00Z"),
            ("23:59:30", "2026-12-25T22:59:30Z"),
            ("2026-12-24 03:12", "2026-12-24T02:12:00Z"),
            ("2026-12-24T03:12+02:00", "2026-12-24T01:12:00Z"),
            ("2026-12-24T03:12Z", "2026-12-24T03:12:00Z"),
            ("2026-12-24 03:12:05 -0100", "2026-12-24T04:12:05Z"),
            ("2026-12-24", "2026-12-23T23:00:00Z"),
            ("2026-12-24T03:12:00Z", "2026-12-24T03:12:00Z"),
        ];
        for (text, time) in cases {
            assert_eq!(
                parse_at(text, &now),
                Some(time.parse::<Timestamp>().unwrap().into()),
                "{text}"
            );
        }
        assert_eq!(parse_at("yesterday", &now), None);
    }
}
