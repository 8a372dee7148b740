//! Cron expressions and time zones.

use tenure_api::Timestamp;

use super::*;
use crate::jobs::calendar::Calendar;

/// The next three times in UTC, as `MM-DDTHH:MM`.
fn next(expression: &str, zone: &str, after: u64) -> String {
    let calendar = Calendar::new(expression, zone).unwrap();
    let times = calendar.times_after(WallTime(after)).take(3);
    times.map(|time| Timestamp(time).to_string()[5..16].to_owned()).collect::<Vec<_>>().join(" ")
}

#[test]
fn expressions_are_read_as_cron_reads_them() {
    let sundays = "01-03T00:00 01-10T00:00 01-17T00:00";
    for (expression, expected) in [
        ("0 0 * * 0", sundays),
        ("0 0 * * 7", sundays),
        (" 00\t00 *  Jan SUN\r\n", sundays),
        ("0 0 0 ? * sun", sundays),
        ("@weekly", sundays),
        ("@daily", "01-02T00:00 01-03T00:00 01-04T00:00"),
        ("@midnight", "01-02T00:00 01-03T00:00 01-04T00:00"),
        ("0 0 * * sat-sun", "01-02T00:00 01-03T00:00 01-09T00:00"),
        ("0 0 5 * mon", "01-04T00:00 01-05T00:00 01-11T00:00"),
        ("0 0 */2 * mon", "01-11T00:00 01-25T00:00 02-01T00:00"),
        ("5/20 * * * *", "01-01T00:05 01-01T00:25 01-01T00:45"),
        ("0 0 29 2 *", "02-29T00:00 02-29T00:00 02-29T00:00"),
    ] {
        assert_eq!(next(expression, "UTC", NEW_YEAR), expected, "{expression}");
    }
}

#[test]
fn wrong_schedule_is_rejected_by_name() {
    let field = |request: &StartJobRequest| {
        start::read_start(request, None, limits::TTL_MAX, WallTime(NEW_YEAR))
            .unwrap_err()
            .field
            .clone()
            .unwrap()
    };
    for wrong in [
        "",
        "* * * *",
        "61 * * * *",
        "*/0 * * * *",
        "0 0 30 2 *",
        "@reboot",
        "@x",
        "0 0 * * * ./run",
        "0 0 0 * * * 2030",
        "0 0 * * mö",
    ] {
        assert_eq!(field(&cron(wrong)), "schedule", "{wrong}");
    }
    for wrong in ["", "Berlin", "CEST", "localtime", "Etc/Unknown", "Europe/../UTC"] {
        let mut request = cron("@daily");
        request.time_zone = Some(wrong.into());
        assert_eq!(field(&request), "time_zone", "{wrong}");
    }
}

#[test]
fn fixed_times_come_once_when_clocks_change_and_wildcards_follow_real_time() {
    let (spring, autumn) = (NEW_YEAR + 86 * DAY, NEW_YEAR + 303 * DAY);
    for (expression, after, expected) in [
        ("15 2 * * *", spring, "03-28T01:00 03-29T00:15 03-30T00:15"),
        ("15 2 * * *", autumn, "10-31T00:15 11-01T01:15 11-02T01:15"),
        ("15 * * * *", spring, "03-28T00:15 03-28T01:15 03-28T02:15"),
        ("*/30 * * * *", autumn, "10-31T00:30 10-31T01:00 10-31T01:30"),
    ] {
        assert_eq!(next(expression, "europe/berlin\r\n", after), expected, "{expression}");
    }
}

#[test]
fn periods_have_no_gaps_and_no_overlap_when_clocks_change() {
    // Changes by an hour, at midnight, and by half an hour; with the days of the year before them.
    let zones = [
        ("Europe/Berlin", [85, 302]),
        ("America/Santiago", [92, 246]),
        ("Australia/Lord_Howe", [92, 274]),
    ];
    for expression in
        ["15 2 * * *", "0 0 * * *", "0,30 1-3,23 * * *", "*/20 * * * *", "10 */2 * * *"]
    {
        for (zone, day) in zones.iter().flat_map(|(zone, days)| days.map(|day| (zone, day))) {
            let (calendar, from) = (Calendar::new(expression, zone).unwrap(), NEW_YEAR + day * DAY);
            let mut last = calendar.period_at(WallTime(from)).unwrap();
            for date in (from..from + 2 * DAY).step_by(15 * MINUTE as usize).map(WallTime) {
                let period = calendar.period_at(date).unwrap();
                let follows = (period.begins, period.scheduled_at, period.ends)
                    == (last.ends, last.next_at, last.next_ends);
                let contains = (period.begins..period.ends).contains(&date);
                assert!(
                    contains && (period == last || follows),
                    "{expression} {zone} {}: {last:?} {period:?}",
                    Timestamp(date)
                );
                last = period;
            }
        }
    }
}

#[test]
fn expression_with_another_meaning_names_the_scheduler() {
    let warning = |expression| Calendar::new(expression, "UTC").unwrap().warning();
    for (expression, other) in [
        ("0 6 * * 0-4", "APScheduler"),
        ("0 0 9 ? * 2-6", "Quartz"),
        ("0 0 */2 * 1", "Kubernetes"),
        ("0 0 1-7 * MON", "Spring"),
    ] {
        assert!(warning(expression).unwrap().contains(other), "{expression}");
    }
    for plain in ["0 9 * * 1-5", "0 1 * * 0", "0 0 9 ? * MON#2", "0 0 9 1 * ?", "@midnight"] {
        assert_eq!(warning(plain), None);
    }
}

#[test]
fn error_names_the_invalid_field() {
    for (expression, field) in [
        ("15 24 * * *", "the hour '24'"),
        ("60 0 0 * * *", "the second"),
        ("0 0 * * MONDAY", "the weekday"),
        ("@every 48h", "use `every` 48h"),
    ] {
        let error = Calendar::new(expression, "UTC").unwrap_err();
        assert!(format!("{error:?}").contains(field), "{error:?}");
    }
}

#[test]
fn step_beyond_its_field_points_to_an_interval() {
    let warning = |expression| Calendar::new(expression, "UTC").unwrap().warning();
    for (expression, interval) in [
        ("*/90 * * * *", "90m"),
        ("5,0-59/61 * * * *", "61m"),
        ("*/90 * * * * *", "90s"),
        ("0 */36 * * *", "36h"),
        ("0 0 */45 * *", "45d"),
        ("0 0 1 */18 *", "540d"),
        ("0 0 * * */14", "14d"),
    ] {
        assert!(warning(expression).unwrap().ends_with(interval), "{expression}");
    }
    for plain in ["*/60 * * * *", "0 */24 * * *", "*/15 * * * *"] {
        assert_eq!(warning(plain), None);
    }
}
