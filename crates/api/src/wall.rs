//! Dates on the wire: of changes, of the history of locks, and of jobs.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Datelike, Timelike, Utc};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tenure_core::WallTime;
use utoipa::ToSchema;

/// A date and time. It is written as RFC 3339 in UTC, to the millisecond, and read with any offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, format = DateTime, example = "2026-12-26T03:12:00.000Z")]
pub struct Timestamp(pub WallTime);

/// The text is not a date and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a time looks like 2026-12-26T03:12:00Z or 2026-12-26T04:12:00+01:00")]
pub struct NotTimestamp;

impl FromStr for Timestamp {
    type Err = NotTimestamp;

    fn from_str(text: &str) -> Result<Self, NotTimestamp> {
        // A `+` in a query arrives as a space.
        let with_plus = text.rsplit_once(' ').map(|(time, offset)| format!("{time}+{offset}"));
        let parse = |text| DateTime::parse_from_rfc3339(text).ok();
        let time = parse(text).or_else(|| parse(with_plus.as_deref()?)).ok_or(NotTimestamp)?;
        Ok(Timestamp(WallTime(u64::try_from(time.timestamp_millis()).unwrap_or(0))))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = i64::try_from(self.0.0).ok().and_then(DateTime::from_timestamp_millis);
        let time = time.unwrap_or(DateTime::<Utc>::MAX_UTC).naive_utc();
        let (year, month, day) = (time.year(), time.month(), time.day());
        let (hour, minute, second) = (time.hour(), time.minute(), time.second());
        let millis = self.0.0 % 1000;
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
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
}
