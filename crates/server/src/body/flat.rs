//! Forms and query strings: names with strings, nothing nested. Each name once, nothing unknown, UTF-8 only.

use std::borrow::Cow;
use std::fmt;

use percent_encoding::percent_decode_str;
use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Unexpected,
    Visitor,
};
use serde::forward_to_deserialize_any;
use tenure_api::BadReason;

use super::json_error::of_message;
use crate::error::Error;

/// What is wrong with a form or query string, and at which name.
#[derive(Debug)]
pub(super) struct FormError {
    field: Option<String>,
    reason: Option<BadReason>,
    message: String,
}

impl fmt::Display for FormError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for FormError {}

impl de::Error for FormError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        FormError { field: None, reason: None, message: message.to_string() }
    }
}

impl From<FormError> for Error {
    fn from(error: FormError) -> Self {
        let (named, reason) = of_message(&error.message);
        let field = named.map(str::to_owned).or(error.field).unwrap_or_default();
        Error::field(&field, error.reason.unwrap_or(reason), error.message)
    }
}

/// Reads `name=value&…` as `T`.
pub(super) fn read<T: DeserializeOwned>(text: &str) -> Result<T, FormError> {
    let pairs = text.split('&').filter(|pair| !pair.is_empty());
    T::deserialize(Flat { pairs, value: None })
}

/// Undoes percent encoding, once and strictly.
pub(crate) fn decoded(text: &str) -> Result<String, &'static str> {
    // The library would keep such a `%`.
    let is_escape = |after: &str| matches!(after.as_bytes(), [high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit());
    if !text.split('%').skip(1).all(is_escape) {
        return Err(
            "a `%` must be followed by two hexadecimal digits: write `%25` for the character itself",
        );
    }
    let clear = percent_decode_str(text).decode_utf8();
    clear.map(Cow::into_owned).map_err(|_| "the percent-encoded text is not UTF-8")
}

/// As [`decoded`], for a name or value of a form or query, where `+` stands for a blank.
pub(crate) fn form_decoded(text: &str) -> Result<String, &'static str> {
    decoded(&text.replace('+', " "))
}

fn part(text: &str, field: Option<&str>) -> Result<String, FormError> {
    form_decoded(text).map_err(|why| FormError {
        field: Some(field.unwrap_or(text).to_owned()),
        reason: Some(BadReason::Encoding),
        message: why.to_owned(),
    })
}

struct Flat<'a, I> {
    pairs: I,
    value: Option<(String, &'a str)>,
}

impl<'de, 'a, I: Iterator<Item = &'a str>> Deserializer<'de> for Flat<'a, I> {
    type Error = FormError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        visitor.visit_map(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

impl<'de, 'a, I: Iterator<Item = &'a str>> MapAccess<'de> for Flat<'a, I> {
    type Error = FormError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, FormError> {
        let Some(pair) = self.pairs.next() else { return Ok(None) };
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = part(name, None)?;
        let key: StrDeserializer<'_, FormError> = name.as_str().into_deserializer();
        let key = seed.deserialize(key)?;
        self.value = Some((name, value));
        Ok(Some(key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, FormError> {
        let (name, value) = self.value.take().expect("a value is asked for after its name");
        let value = part(value, Some(&name))?;
        let read = seed.deserialize(Value(Cow::Owned(value)));
        read.map_err(|error| FormError { field: error.field.or(Some(name)), ..error })
    }
}

/// One value: a string that may be a number or a truth value if one is wanted.
struct Value<'a>(Cow<'a, str>);

impl Value<'_> {
    fn number<T: std::str::FromStr>(&self, wanted: &dyn de::Expected) -> Result<T, FormError> {
        let is_number = !self.0.is_empty() && self.0.bytes().all(|b| b.is_ascii_digit());
        match self.0.parse() {
            Ok(number) if is_number => Ok(number),
            _ if is_number => Err(de::Error::invalid_length(self.0.len(), wanted)),
            _ => Err(de::Error::invalid_type(Unexpected::Str(&self.0), wanted)),
        }
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $type:ty;)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
            let number: $type = self.number(&visitor)?;
            visitor.$visit(number)
        }
    )+};
}

impl<'de> Deserializer<'de> for Value<'_> {
    type Error = FormError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        visitor.visit_str(&self.0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        visitor.visit_some(self)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, FormError> {
        match &*self.0 {
            "true" => visitor.visit_bool(true),
            "false" => visitor.visit_bool(false),
            other => Err(de::Error::invalid_type(Unexpected::Str(other), &visitor)),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, FormError> {
        // A field for any JSON, which gets the text as a string.
        if name.starts_with("$serde_json") {
            let text = serde_json::Value::from(&*self.0);
            return text.deserialize_newtype_struct(name, visitor).map_err(de::Error::custom);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, FormError> {
        let variant: StrDeserializer<'_, FormError> = (*self.0).into_deserializer();
        visitor.visit_enum(variant)
    }

    numbers! {
        deserialize_u32 visit_u32 u32;
        deserialize_u64 visit_u64 u64;
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_forms_cause_no_panic() {
        let valid = b"ttl=30&note=a+b%20%C3%A4&mode=shared&reentrant=true&permits=3";
        for (mut fuzzer, _seed) in crate::fuzz::Fuzzer::all() {
            let text = String::from_utf8_lossy(&fuzzer.mutate(valid)).into_owned();
            drop(read::<tenure_api::AcquireRequest>(&text));
        }
    }
}
