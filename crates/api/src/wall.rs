//! Dates on the wire: of changes, of the history of locks, and of jobs.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time, datetime};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tenure_core::WallTime;
use utoipa::ToSchema;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// A date and time. It is written as RFC 3339 in UTC, to the millisecond, and read with any offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, format = DateTime, example = "2026-12-26T03:12:00.000Z")]
pub struct Timestamp(pub WallTime);

/// The text is not a date and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a time must look like 2026-12-26T03:12:00Z or 2026-12-26T04:12:00+01:00")]
pub struct NotTimestamp;

impl FromStr for Timestamp {
    type Err = NotTimestamp;

    fn from_str(text: &str) -> Result<Self, NotTimestamp> {
        // A `+` in a query arrives as a space.
        let with_plus = text.rsplit_once(' ').map(|(time, offset)| format!("{time}+{offset}"));
        let since_epoch = parse_rfc_3339(text).or_else(|| parse_rfc_3339(&with_plus?));
        let millis = since_epoch.ok_or(NotTimestamp)?.as_millis();
        Ok(Timestamp(WallTime(u64::try_from(millis).unwrap_or(0))))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // RFC 3339 ends with the year 9999.
        write!(f, "{:.3}Z", EPOCH.saturating_add(Duration::from_millis(self.0.0)))
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl From<WallTime> for Timestamp {
    fn from(at: WallTime) -> Self {
        Timestamp(at)
    }
}

impl From<Timestamp> for WallTime {
    fn from(at: Timestamp) -> Self {
        at.0
    }
}

impl From<Timestamp> for SystemTime {
    fn from(at: Timestamp) -> Self {
        UNIX_EPOCH + Duration::from_millis(at.0.0)
    }
}

/// The current date and time of this machine.
pub fn today() -> WallTime {
    WallTime::of(SystemTime::now())
}

/// The time since 1970. Checks the syntax itself, because jiff also accepts other forms of ISO 8601, and rejects long
/// fractions and the last day of 9999.
fn parse_rfc_3339(text: &str) -> Option<SignedDuration> {
    let (date, rest) = take::<Date>(text, "0000-00-00")?;
    let (time, rest) = take::<Time>(rest.strip_prefix(['T', 't', ' '])?, "00:00")?;
    // 60 is a leap second.
    let (second, rest) = take::<i64>(rest.strip_prefix(':')?, "00").filter(|it| it.0 <= 60)?;
    let (millis, rest) = rest.strip_prefix('.').map_or(Some((0, rest)), take_millis)?;
    let local = date.to_datetime(time).duration_since(EPOCH);
    Some(local + SignedDuration::from_millis(second * 1000 + millis) - parse_offset(rest)?)
}

fn parse_offset(text: &str) -> Option<SignedDuration> {
    if text.eq_ignore_ascii_case("Z") {
        return Some(SignedDuration::ZERO);
    }
    let (offset, rest) = take::<Time>(text.strip_prefix(['+', '-', '\u{2212}'])?, "00:00")?;
    let offset = offset.duration_since(Time::MIN);
    rest.is_empty().then(|| if text.starts_with('+') { offset } else { -offset })
}

/// Parses the beginning of a text, and returns the rest. In `shape`, `0` stands for any digit.
fn take<'a, T: FromStr>(text: &'a str, shape: &str) -> Option<(T, &'a str)> {
    let (head, rest) = text.split_at_checked(shape.len())?;
    let found = head.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    found.eq(shape.bytes()).then_some((head.parse().ok()?, rest))
}

/// Parses the digits of a fraction, and returns the rest.
fn take_millis(text: &str) -> Option<(i64, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let millis =
        digits.bytes().zip([100, 10, 1]).map(|(digit, unit)| i64::from(digit - b'0') * unit);
    (!digits.is_empty()).then(|| (millis.sum(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_days_have_their_dates() {
        let cases = [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (1_795_192_802_114, "2026-11-20T16:40:02.114Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ];
        for (millis, text) in cases {
            assert_eq!(Timestamp(WallTime(millis)).to_string(), text);
            assert_eq!(text.parse(), Ok(Timestamp(WallTime(millis))));
        }
    }

    #[test]
    fn offset_is_read_also_from_a_query() {
        for text in
            ["1970-01-01T02:00:00+01:00", "1970-01-01T02:00:00 01:00", "1970-01-01 01:00:00z"]
        {
            assert_eq!(text.parse(), Ok(Timestamp(WallTime(3_600_000))), "{text}");
        }
        assert_eq!("03:12".parse::<Timestamp>(), Err(NotTimestamp));
    }

    #[test]
    fn all_of_rfc_3339_is_read() {
        let cases = [
            ("1970-01-01t00:00:01.5Z", 1_500),
            ("1970-01-01T00:00:01.2349999999999Z", 1_234),
            ("1970-01-01T00:00:60Z", 60_000),
            ("1969-12-31T23:00:00-01:30", 1_800_000),
            ("1969-12-31T23:59:59Z", 0),
            ("9999-12-31T23:59:59.999Z", 253_402_300_799_999),
        ];
        for (text, millis) in cases {
            assert_eq!(text.parse(), Ok(Timestamp(WallTime(millis))), "{text}");
        }
    }

    #[test]
    fn other_forms_are_rejected() {
        let texts = [
            "2026-12-26T03:12Z",
            "2026-12-26T03:12:00",
            "20261226T031200Z",
            "2026-02-30T03:12:00Z",
            "2026-12-26T03:12:61Z",
            "2026-12-26T03:12:00.Z",
            "2026-12-26T03:12:00,5Z",
            "2026-12-26T03:12:00+0100",
            "2026-12-26T03:12:00+24:00",
            "2026-12-26T03:12:00+01:00[Europe/Berlin]",
            "2026-12-2ä03:12:00Z",
        ];
        for text in texts {
            assert_eq!(text.parse::<Timestamp>(), Err(NotTimestamp), "{text}");
        }
    }

    #[test]
    fn date_after_the_year_9999_is_written_as_its_end() {
        assert_eq!(Timestamp(WallTime(u64::MAX)).to_string(), "9999-12-31T23:59:59.999Z");
    }
}
