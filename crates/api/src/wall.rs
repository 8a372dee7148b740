//! Dates on the wire: of changes, of the history of locks, and of jobs.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};
use jiff::fmt::temporal::Pieces;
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

/// The time since 1970. A `jiff::Timestamp` cannot hold the last day of 9999, which [`Timestamp`] writes for all later dates.
fn parse_rfc_3339(text: &str) -> Option<SignedDuration> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
    Some(local - SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into()))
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
    fn rare_forms_are_read() {
        let cases = [
            ("1970-01-01t00:00:01.5Z", 1_500),
            ("1970-01-01T00:00:01.234999999Z", 1_234),
            ("1970-01-01T00:00:60Z", 59_000),
            ("1970-01-01T01:01+0100", 60_000),
            ("1969-12-31T23:00:00-01:30", 1_800_000),
            ("1969-12-31T23:59:59Z", 0),
            ("9999-12-31T23:59:59.999Z", 253_402_300_799_999),
        ];
        for (text, millis) in cases {
            assert_eq!(text.parse(), Ok(Timestamp(WallTime(millis))), "{text}");
        }
    }

    #[test]
    fn invalid_times_and_those_without_an_offset_are_rejected() {
        let texts = [
            "2026-12-26",
            "2026-12-26T03:12:00",
            "2026-12-26 03:12:00",
            "2026-02-30T03:12:00Z",
            "2026-12-26T03:12:61Z",
            "2026-12-26T03:12:00.Z",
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
