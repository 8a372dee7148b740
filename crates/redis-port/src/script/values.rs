//! Converts between Lua's values and those of the protocol, as Redis does for RESP2.

use std::ops::Range;

use bytes::Bytes;
use mlua::{BorrowedBytes, Lua, Table, Value};

use crate::error::Error;
use crate::reply::Reply;

/// What each item of a result counts besides its text.
const ITEM_BYTES: usize = 16;
/// A table can contain itself.
const RESULT_LEVELS_MAX: usize = 16;
/// Redis can write other numbers with an exponent.
const PLAIN_FRACTIONS: Range<f64> = 1e-3..1e15;
const PLAIN_INTEGER_MAX: u64 = 1 << 62;
/// Tables with these fields are types of RESP3.
const TYPED_FIELDS: [&str; 5] = ["double", "map", "set", "big_number", "verbatim_string"];

/// An argument of `redis.call`.
pub(super) enum Word {
    Text(BorrowedBytes),
    Number(String),
}

impl Word {
    pub(super) fn of(value: &Value) -> Result<Self, Error> {
        match value {
            Value::String(text) => Ok(Word::Text(text.as_bytes())),
            Value::Integer(number) if number.unsigned_abs() <= PLAIN_INTEGER_MAX => {
                Ok(Word::Number(number.to_string()))
            }
            Value::Number(number) if PLAIN_FRACTIONS.contains(&number.abs()) => {
                Ok(Word::Number(number.to_string()))
            }
            Value::Integer(_) | Value::Number(_) => Err(Error::script(
                "it passes a number to a command that is too large or too small; pass it \
                 as a string",
            )),
            _ => Err(Error::usual("Lua redis lib command arguments must be strings or integers")),
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Word::Text(text) => text,
            Word::Number(text) => text.as_bytes(),
        }
    }
}

/// The result of `redis.call`.
pub(super) fn value_of(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Nil | Reply::NilArray => Value::Boolean(false),
        Reply::Integer(number) => Value::Integer(number),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Status(text) => Value::Table(lua.create_table_from([("ok", &*text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Array(items) => {
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            for item in items {
                table.raw_push(value_of(lua, item)?)?;
            }
            Value::Table(table)
        }
        Reply::Pairs(pairs) => value_of(lua, Reply::Array(pairs.into_flattened()))?,
        Reply::Map(_) | Reply::Pushes(_) => unreachable!("no command on keys returns these"),
    })
}

/// The result of a script. One that is an error fails the script, so that nothing is changed.
pub(super) fn reply_of(value: &Value, bytes_max: usize) -> Result<Reply, Error> {
    let mut bytes_left = bytes_max;
    match convert(value, RESULT_LEVELS_MAX, &mut bytes_left) {
        Some(Reply::Error(text)) => Err(Error::Usual(text)),
        Some(reply) => Ok(reply),
        None => Err(Error::script(
            "its result is too large, nested too deeply, or of a type that only RESP3 has",
        )),
    }
}

/// `None`: a limit is exceeded, or Redis would convert it in another way.
fn convert(value: &Value, levels_left: usize, bytes_left: &mut usize) -> Option<Reply> {
    let text_bytes = value.as_string().map_or(0, |text| text.as_bytes().len());
    *bytes_left = bytes_left.checked_sub(ITEM_BYTES + text_bytes)?;
    match value {
        Value::Boolean(true) => Some(Reply::Integer(1)),
        Value::Integer(number) => (*number < i64::MAX).then_some(Reply::Integer(*number)),
        Value::Number(number) => {
            (number.abs() < i64::MAX as f64).then_some(Reply::Integer(*number as i64))
        }
        Value::String(text) => Some(Reply::Bulk(Bytes::copy_from_slice(&text.as_bytes()))),
        Value::Table(table) => convert_table(table, levels_left.checked_sub(1)?, bytes_left),
        _ => Some(Reply::Nil),
    }
}

fn convert_table(table: &Table, levels_left: usize, bytes_left: &mut usize) -> Option<Reply> {
    for field in ["err", "ok"] {
        let Value::String(text) = table.raw_get(field).ok()? else { continue };
        *bytes_left = bytes_left.checked_sub(text.as_bytes().len())?;
        let text = text.to_str().ok()?.split('\0').next()?.to_owned();
        return Some(if field == "err" { Reply::Error(text) } else { Reply::Status(text.into()) });
    }
    if TYPED_FIELDS.iter().any(|field| !matches!(table.raw_get(*field), Ok(Value::Nil))) {
        return None;
    }
    let items = table.sequence_values().map(|item| convert(&item.ok()?, levels_left, bytes_left));
    items.collect::<Option<_>>().map(Reply::Array)
}
