//! Durations on the wire.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserialize, Deserializer, MapAccess, Unexpected, Visitor};
use serde::{Serialize, Serializer};

/// A duration: read as a number of seconds (`30`, `0.5`) or as text (`"30"`, `"30s"`, `"500ms"`, `"5m"`, `"1h30m"`,
/// `"1d"`, `"1w"`), written as a number of seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seconds(pub Duration);

/// The text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotSeconds {
    /// It is not a number with a unit.
    #[error(
        "a duration must be a number of seconds, or numbers with the units w, d, h, m, s or ms in this order, like \
         30, 0.5, 500ms, 1h30m"
    )]
    Syntax,
    /// It is too long to be counted.
    #[error("the duration is too long: use a shorter one")]
    TooLong,
}

const EXPECTED: &str = "a duration in seconds, or text like 30s, 500ms, 5m, 1h30m, 1d";

/// The units and their seconds. The dashboard shows `min`.
const UNITS: [(&str, f64); 7] = [
    ("w", 604_800.0),
    ("d", 86_400.0),
    ("h", 3600.0),
    ("m", 60.0),
    ("min", 60.0),
    ("s", 1.0),
    ("ms", 0.001),
];

impl Seconds {
    /// No time.
    pub const ZERO: Seconds = Seconds(Duration::ZERO);

    /// A number of whole seconds.
    pub const fn from_secs(seconds: u64) -> Self {
        Seconds(Duration::from_secs(seconds))
    }

    /// The duration.
    pub const fn get(self) -> Duration {
        self.0
    }

    fn number(self) -> Number {
        let (seconds, nanos) = (self.0.as_secs(), self.0.subsec_nanos());
        if nanos == 0 {
            return Number::Whole(seconds);
        }
        // One division is rounded once, so that 29.7 is written as 29.7; a sum of two parts would not be.
        match (seconds.checked_mul(1_000_000), nanos % 1000) {
            (Some(micros), 0) => Number::Fraction((micros + u64::from(nanos / 1000)) as f64 / 1e6),
            _ => Number::Fraction(self.0.as_secs_f64()),
        }
    }
}

/// A duration as a number.
enum Number {
    Whole(u64),
    Fraction(f64),
}

impl From<Duration> for Seconds {
    fn from(span: Duration) -> Self {
        Seconds(span)
    }
}

impl From<Seconds> for Duration {
    fn from(seconds: Seconds) -> Self {
        seconds.0
    }
}

impl fmt::Display for Seconds {
    /// Seconds with all decimals, such as `30` and `0.25`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number() {
            Number::Whole(seconds) => write!(f, "{seconds}"),
            Number::Fraction(seconds) => write!(f, "{seconds}"),
        }
    }
}

impl FromStr for Seconds {
    type Err = NotSeconds;

    fn from_str(text: &str) -> Result<Self, NotSeconds> {
        if !text.contains(|c: char| c.is_ascii_alphabetic()) {
            return part(text, 1.0).map(Seconds);
        }
        let (mut rest, mut sum, mut larger_unit) = (text, Duration::ZERO, f64::INFINITY);
        loop {
            let unit_at = rest.find(|c: char| c.is_ascii_alphabetic()).ok_or(NotSeconds::Syntax)?;
            let (number, after) = rest.split_at(unit_at);
            let end = after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len());
            let (name, after) = after.split_at(end);
            let unit = UNITS.iter().find(|unit| unit.0 == name && unit.1 < larger_unit);
            let (_, unit) = *unit.ok_or(NotSeconds::Syntax)?;
            sum = sum.checked_add(part(number.trim_end(), unit)?).ok_or(NotSeconds::TooLong)?;
            if after.is_empty() {
                return Ok(Seconds(sum));
            }
            (rest, larger_unit) = (after.trim_start(), unit);
        }
    }
}

/// A duration for people, in at most two units: `350ms`, `12.4s`, `2m10s`, `3h05m`, `2d4h`.
pub fn brief(span: Duration) -> String {
    let seconds = span.as_secs();
    match seconds {
        0 if span.is_zero() => "0s".to_owned(),
        0 => format!("{}ms", span.as_millis().max(1)),
        1..60 => {
            let tenths = span.subsec_millis() / 100;
            if tenths == 0 { format!("{seconds}s") } else { format!("{seconds}.{tenths}s") }
        }
        60..3_600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{:02}m", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

/// A decimal number of a unit.
fn part(number: &str, seconds_in_unit: f64) -> Result<Duration, NotSeconds> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_plain = whole.bytes().chain(fraction.bytes()).all(|b| b.is_ascii_digit());
    if !is_plain || whole.is_empty() && fraction.is_empty() {
        return Err(NotSeconds::Syntax);
    }
    let number: f64 = number.parse().map_err(|_| NotSeconds::Syntax)?;
    Duration::try_from_secs_f64(number * seconds_in_unit).map_err(|_| NotSeconds::TooLong)
}

impl Serialize for Seconds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.number() {
            Number::Whole(seconds) => serializer.serialize_u64(seconds),
            Number::Fraction(seconds) => serializer.serialize_f64(seconds),
        }
    }
}

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SecondsVisitor)
    }
}

struct SecondsVisitor;

impl<'de> Visitor<'de> for SecondsVisitor {
    type Value = Seconds;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED)
    }

    fn visit_u64<E: de::Error>(self, seconds: u64) -> Result<Seconds, E> {
        Ok(Seconds::from_secs(seconds))
    }

    fn visit_i64<E: de::Error>(self, seconds: i64) -> Result<Seconds, E> {
        let whole = u64::try_from(seconds);
        whole
            .map(Seconds::from_secs)
            .map_err(|_| E::invalid_value(Unexpected::Signed(seconds), &EXPECTED))
    }

    fn visit_f64<E: de::Error>(self, seconds: f64) -> Result<Seconds, E> {
        let span = Duration::try_from_secs_f64(seconds);
        span.map(Seconds).map_err(|_| E::invalid_value(Unexpected::Float(seconds), &EXPECTED))
    }

    /// A fraction arrives as a map if any crate of the program enables `arbitrary_precision` of serde_json.
    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Seconds, A::Error> {
        let number = serde_json::Number::deserialize(MapAccessDeserializer::new(map));
        match number.ok().and_then(|number| number.as_f64()) {
            Some(seconds) => self.visit_f64(seconds),
            None => Err(de::Error::invalid_type(Unexpected::Map, &self)),
        }
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Seconds, E> {
        text.parse().map_err(|why| match why {
            NotSeconds::Syntax => E::invalid_value(Unexpected::Str(text), &EXPECTED),
            NotSeconds::TooLong => E::invalid_length(text.len(), &"a shorter duration"),
        })
    }
}

impl utoipa::PartialSchema for Seconds {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
        use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type};
        // Only a number, although text is read as well: so generated clients use a plain number. Without a format some of
        // them take one with 32 bits, others a decimal.
        let double = SchemaFormat::KnownFormat(KnownFormat::Double);
        let number =
            ObjectBuilder::new().schema_type(Type::Number).format(Some(double)).minimum(Some(0));
        let number = number.description(Some(
            "Seconds. Requests may also have text with a unit: \"30s\", \"500ms\", \"5m\", \"1h30m\", \"1d\", \"1w\".",
        ));
        Schema::from(number).into()
    }
}

impl utoipa::ToSchema for Seconds {
    fn name() -> Cow<'static, str> {
        Cow::Borrowed("Seconds")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Option<Duration> {
        serde_json::from_str::<Seconds>(json).ok().map(Seconds::get)
    }

    #[test]
    fn numbers_and_text_with_units_are_durations() {
        let cases = [
            ("30", 30_000),
            ("0.5", 500),
            ("1e1", 10_000),
            ("\"30\"", 30_000),
            ("\"30s\"", 30_000),
            ("\"500ms\"", 500),
            ("\"0.5\"", 500),
            ("\".5\"", 500),
            ("\"5.\"", 5_000),
            ("\"1.5m\"", 90_000),
            ("\"1h\"", 3_600_000),
            ("\"1d\"", 86_400_000),
            ("\"1w\"", 604_800_000),
            ("\"1h30m\"", 5_400_000),
            ("\"3h05m\"", 11_100_000),
            ("\"1w1d1h1m1.5s1ms\"", 694_861_501),
            ("\"5 s\"", 5_000),
            ("\"23\u{a0}h 59\u{a0}min\"", 86_340_000),
            ("0", 0),
        ];
        for (json, millis) in cases {
            assert_eq!(read(json), Some(Duration::from_millis(millis)), "{json}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        let cases = [
            "-1",
            "-0.5",
            "1e300",
            "NaN",
            "\"NaN\"",
            "\"inf\"",
            "\"-1s\"",
            "\"+1s\"",
            "\"0x10\"",
            "\"\"",
            "\"s\"",
            "\"1e3\"",
            "\"1 \"",
            "\"1s \"",
            "\"1h30\"",
            "\"30m1h\"",
            "\"1m1min\"",
            "\"1hm\"",
            "\"1 2s\"",
            "\" 1\"",
            "\"1y\"",
            "\".\"",
            "\".s\"",
            "\"1.2.3\"",
            "\"1S\"",
            "\"1µs\"",
            "true",
            "[]",
            "{}",
            "null",
            "\"9999999999999999999999999d\"",
            "\"١\"",
        ];
        for json in cases {
            assert_eq!(read(json), None, "{json}");
        }
    }

    #[test]
    fn a_brief_duration_has_two_units_at_most() {
        let cases = [
            (0, "0s"),
            (350, "350ms"),
            (12_400, "12.4s"),
            (130_000, "2m10s"),
            (185 * 60_000, "3h05m"),
            (52 * 3_600_000, "2d4h"),
        ];
        for (millis, text) in cases {
            assert_eq!(brief(Duration::from_millis(millis)), text);
        }
    }

    #[test]
    fn a_duration_is_written_as_a_number_of_seconds() {
        let json = |micros| serde_json::to_string(&Seconds(Duration::from_micros(micros))).unwrap();
        let cases = [
            (30_000_000, "30"),
            (29_700_000, "29.7"),
            (1, "1e-6"),
            (29_846_444, "29.846444"),
            (0, "0"),
        ];
        for (micros, text) in cases {
            assert_eq!(json(micros), text);
        }
    }
}
