//! A user's JSON: the value of a row or a resource, or the data of a message.
//!
//! It stays text. serde_json's `Value` would change it: it rounds numbers, sorts members, and replaces an object that has
//! the member [`RESERVED_MEMBER`] by the JSON in that member's string.

use std::fmt;

use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use tenure_core::RowValue;

/// No program that uses serde_json can read a document with this member as it was written.
const RESERVED_MEMBER: &str = "$serde_json::private::RawValue";
/// With the feature `arbitrary_precision`, serde_json presents a number as an object with this member.
const NUMBER_MEMBER: &str = "$serde_json::private::Number";

/// Any JSON as it was written: numbers keep all digits, and objects their order.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct Json(Box<RawValue>);

impl Json {
    /// The JSON in a text, without the blanks around it.
    ///
    /// # Errors
    /// As for [`Self::check`].
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        Self::check(text)?;
        RawValue::from_string(text.to_owned()).map(Json)
    }

    /// Its text.
    pub fn as_str(&self) -> &str {
        self.0.get()
    }

    /// Reads it as a type of the caller.
    pub fn read<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.as_str())
    }

    /// Checks that any program can read a text as JSON, whichever features of serde_json it has.
    ///
    /// # Errors
    /// If it is not JSON, has a number beyond the range of `f64`, or has a member named `$serde_json::private::RawValue`.
    pub fn check(text: &str) -> Result<(), serde_json::Error> {
        serde_json::from_str(text).map(|Checked| ())
    }

    /// Stored text as JSON; null if serde_json cannot hold it, which a text that has passed [`Self::check`] always can.
    pub(crate) fn of_text(text: &str) -> Self {
        Json(RawValue::from_string(text.to_owned()).unwrap_or_default())
    }

    /// Reads it with every digit and in its order. Not possible within a tagged object.
    pub(crate) fn as_written<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Box::<RawValue>::deserialize(from).map(Json)
    }

    /// Like [`Self::as_written`]; `None` for null.
    pub(crate) fn option_as_written<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Self>, D::Error> {
        Option::<Box<RawValue>>::deserialize(from).map(|raw| raw.map(Json))
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Json {}

/// With sorted keys, also if a crate of the program enables `preserve_order` of serde_json.
///
/// # Panics
/// If an object has a member named `$serde_json::private::RawValue`. For a user's JSON, call [`Json::parse`].
impl From<Value> for Json {
    fn from(mut value: Value) -> Self {
        value.sort_all_objects();
        Json(serde_json::value::to_raw_value(&value).expect("the value has no reserved member"))
    }
}

impl From<RowValue> for Json {
    fn from(value: RowValue) -> Self {
        Json::of_text(value.as_str())
    }
}

/// Through a value, because raw JSON cannot be read within a tagged object: numbers beyond 64 bits lose digits.
impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(from)?;
        serde_json::value::to_raw_value(&value).map(Json).map_err(de::Error::custom)
    }
}

/// JSON that was read to its end, within serde_json's limit of depth, and not kept.
struct Checked;

impl<'de> Deserialize<'de> for Checked {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Checked)
    }
}

impl<'de> Visitor<'de> for Checked {
    type Value = Checked;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any JSON")
    }

    fn visit_unit<E>(self) -> Result<Checked, E> {
        Ok(Checked)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Checked, E> {
        Ok(Checked)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Checked, E> {
        Ok(Checked)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Checked, E> {
        Ok(Checked)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Checked, E> {
        Ok(Checked)
    }

    fn visit_str<E>(self, _: &str) -> Result<Checked, E> {
        Ok(Checked)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Checked, A::Error> {
        while let Some(Checked) = items.next_element()? {}
        Ok(Checked)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Checked, A::Error> {
        while let Some(name) = members.next_key::<String>()? {
            if name == RESERVED_MEMBER {
                let why =
                    format_args!("the name `{RESERVED_MEMBER}` is reserved: rename the member");
                return Err(de::Error::custom(why));
            }
            if name != NUMBER_MEMBER {
                members.next_value::<Checked>()?;
            } else if !members.next_value::<String>()?.parse().is_ok_and(f64::is_finite) {
                return Err(de::Error::custom("number out of range"));
            }
        }
        Ok(Checked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_kept_exactly() {
        let written = r#"{"b":123456789012345678901234567890,"a":1.10}"#;
        let value = Json::from(RowValue::new(written).expect("it is short"));
        assert_eq!(serde_json::to_string(&value).expect("it is JSON"), written);
    }

    #[test]
    fn the_reserved_name_is_refused_only_as_a_member() {
        assert!(Json::parse(r#"{"a":"$serde_json::private::RawValue"}"#).is_ok());
        let hidden = r#"[{"a":1,"\u0024serde_json::private::RawValue":"1"}]"#;
        assert!(Json::parse(hidden).is_err_and(|why| why.to_string().contains("reserved")));
    }
}
