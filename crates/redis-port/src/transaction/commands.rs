//! What each command does to the copy.

use std::time::Duration;

use bytes::Bytes;
use tenure_core::limits;

use super::{Transaction, Write};
use crate::error::Error;
use crate::keys::{NO_TTL, Value};
use crate::reply::Reply;
use crate::request::{UpperCase, integer};
use crate::verb::Verb;

const TTL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// Units of TTLs, in milliseconds.
const SECONDS: i64 = 1_000;
const MILLISECONDS: i64 = 1;

/// When `SET` writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition<'a> {
    Always,
    Missing,
    /// `XX` stands for the new value: it never takes the lock of another holder.
    HasValue(&'a [u8]),
}

impl Transaction {
    /// Executes a command. [`Verb::parse`] has checked the number of its arguments.
    pub(crate) fn execute(&mut self, verb: Verb, arguments: &[&[u8]]) -> Result<Reply, Error> {
        let (key, rest) = (arguments[0], &arguments[1..]);
        let flag = |is_done: bool| Reply::Integer(is_done.into());
        match verb {
            Verb::Set => {
                let (condition, ttl) = set_options(rest[0], &rest[1..])?;
                let is_set = self.set(key, rest[0], condition, ttl)?;
                Ok(if is_set { Reply::OK } else { Reply::Nil })
            }
            Verb::SetNx | Verb::MSetNx => self.set_all_if_missing(arguments).map(flag),
            Verb::SetEx | Verb::PSetEx => {
                let ttl = match verb {
                    Verb::SetEx => positive_ttl(rest[0], SECONDS, "setex")?,
                    _ => positive_ttl(rest[0], MILLISECONDS, "psetex")?,
                };
                self.set(key, rest[1], Condition::Always, ttl).map(|_| Reply::OK)
            }
            Verb::MSet => {
                for pair in arguments.chunks(2) {
                    self.set(pair[0], pair[1], Condition::Always, NO_TTL)?;
                }
                Ok(Reply::OK)
            }
            Verb::Expire => self.expire(key, rest, SECONDS).map(flag),
            Verb::PExpire => self.expire(key, rest, MILLISECONDS).map(flag),
            Verb::Del => count(arguments, |key| self.delete(key, None)),
            Verb::DelEx => match rest {
                [] => self.delete(key, None).map(flag),
                [option, value] if option.eq_ignore_ascii_case(b"IFEQ") => {
                    self.delete(key, Some(value)).map(flag)
                }
                [option, _] => Err(Error::unsupported_option(option)),
                _ => Err(Error::syntax()),
            },
            Verb::DelIfEq => self.delete(key, Some(rest[0])).map(flag),
            Verb::Get => self.get(key),
            Verb::MGet => arguments
                .iter()
                .map(|key| self.get(key))
                .collect::<Result<_, _>>()
                .map(Reply::Array),
            Verb::GetRange => self.get_range(key, integer(rest[0])?, integer(rest[1])?),
            Verb::Exists => count(arguments, |key| Ok(self.read(key)?.value().is_some())),
            Verb::Ttl => self.remaining(key, SECONDS).map(Reply::Integer),
            Verb::PTtl => self.remaining(key, MILLISECONDS).map(Reply::Integer),
            Verb::Token => self.token(key, rest[0]),
        }
    }

    fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        condition: Condition<'_>,
        ttl: Duration,
    ) -> Result<bool, Error> {
        let key = self.key(key)?;
        let is_met = match condition {
            Condition::Always if !key.was_read => {
                let advice = "acquire a key with SET NX, and keep other data in Redis";
                return Err(Error::unsupported(advice));
            }
            Condition::Always => true,
            Condition::Missing => key.value().is_none(),
            Condition::HasValue(expected) => key.has_value(expected),
        };
        key.was_read = true;
        let value = Value::new(value)?;
        if is_met {
            key.write(Write::Set { value, ttl })?;
        }
        Ok(is_met)
    }

    fn set_all_if_missing(&mut self, pairs: &[&[u8]]) -> Result<bool, Error> {
        let mut are_missing = true;
        for pair in pairs.chunks(2) {
            Value::new(pair[1])?;
            are_missing &= self.read(pair[0])?.value().is_none();
        }
        for pair in pairs.chunks(2).filter(|_| are_missing) {
            self.set(pair[0], pair[1], Condition::Always, NO_TTL)?;
        }
        Ok(are_missing)
    }

    fn expire(&mut self, key: &[u8], rest: &[&[u8]], unit: i64) -> Result<bool, Error> {
        if let Some(option) = rest.get(1) {
            return Err(Error::unsupported_option(option));
        }
        let Some(ttl) = ttl(rest[0], unit)? else { return self.delete(key, None) };
        let key = self.read(key)?;
        let Some(value) = key.value().cloned() else { return Ok(false) };
        key.write(Write::Set { value, ttl }).map(|()| true)
    }

    fn delete(&mut self, key: &[u8], expected: Option<&[u8]>) -> Result<bool, Error> {
        let key = self.read(key)?;
        let is_met = expected.map_or(key.value().is_some(), |expected| key.has_value(expected));
        if is_met {
            key.write(Write::Deleted)?;
        }
        Ok(is_met)
    }

    fn get(&mut self, key: &[u8]) -> Result<Reply, Error> {
        let value = self.read(key)?.value();
        Ok(value.map_or(Reply::Nil, |value| Reply::Bulk(Bytes::copy_from_slice(value.bytes()))))
    }

    /// Both ends are included, and negative ones count from the end of the value.
    fn get_range(&mut self, key: &[u8], first: i64, last: i64) -> Result<Reply, Error> {
        let value = self.read(key)?.value().map(Value::bytes).unwrap_or_default();
        let offset = |index: i64| {
            let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
            if index < 0 { value.len().saturating_sub(distance) } else { distance }
        };
        let end = offset(last).saturating_add(1).min(value.len());
        let is_reversed = first < 0 && last < first;
        let part = value.get(offset(first)..end).filter(|_| !is_reversed);
        Ok(Reply::Bulk(Bytes::copy_from_slice(part.unwrap_or_default())))
    }

    /// Milliseconds are rounded down, and seconds to the nearest, as in Redis.
    fn remaining(&mut self, key: &[u8], unit: i64) -> Result<i64, Error> {
        let key = self.read(key)?;
        let (exists, expires_in) = (key.value().is_some(), key.expires_in());
        let is_stored = exists && key.write.is_none();
        self.has_read_ttl |= is_stored;
        let Some(expires_in) = expires_in else { return Ok(if exists { -1 } else { -2 }) };
        let millis = i64::try_from(expires_in.as_millis()).expect("a TTL has at most a year");
        Ok((millis + unit / 2) / unit)
    }

    fn token(&mut self, key: &[u8], value: &[u8]) -> Result<Reply, Error> {
        let key = self.read(key)?;
        if !key.has_value(value) {
            return Ok(Reply::Nil);
        }
        let Some(stored) = &key.stored else {
            return Err(Error::script(
                "a lock has no token yet; send TENURE.TOKEN after the script",
            ));
        };
        Ok(stored.token.map_or(Reply::Nil, |token| Reply::Integer(token.get().cast_signed())))
    }
}

fn set_options<'a>(
    value: &'a [u8],
    options: &[&'a [u8]],
) -> Result<(Condition<'a>, Duration), Error> {
    let (mut condition, mut ttl) = (None, None);
    let mut options = options.iter().copied();
    while let Some(option) = options.next() {
        let mut argument = || options.next().ok_or_else(Error::syntax);
        let is_second = match UpperCase::of(option).bytes() {
            b"NX" => condition.replace(Condition::Missing).is_some(),
            b"XX" => condition.replace(Condition::HasValue(value)).is_some(),
            b"IFEQ" => condition.replace(Condition::HasValue(argument()?)).is_some(),
            b"EX" => ttl.replace((argument()?, SECONDS)).is_some(),
            b"PX" => ttl.replace((argument()?, MILLISECONDS)).is_some(),
            b"GET" | b"KEEPTTL" | b"EXAT" | b"PXAT" | b"IFNE" | b"IFDEQ" | b"IFDNE" => {
                return Err(Error::unsupported_option(option));
            }
            _ => true,
        };
        if is_second {
            return Err(Error::syntax());
        }
    }
    let ttl = ttl.map_or(Ok(NO_TTL), |(number, unit)| positive_ttl(number, unit, "set"))?;
    Ok((condition.unwrap_or(Condition::Always), ttl))
}

fn positive_ttl(number: &[u8], unit: i64, command: &str) -> Result<Duration, Error> {
    ttl(number, unit)?
        .ok_or_else(|| Error::usual(format_args!("invalid expire time in '{command}' command")))
}

/// `None` for zero or less.
fn ttl(number: &[u8], unit: i64) -> Result<Option<Duration>, Error> {
    match u64::try_from(integer(number)?.saturating_mul(unit)).map(Duration::from_millis) {
        Err(_) | Ok(Duration::ZERO) => Ok(None),
        Ok(ttl) if ttl > TTL_MAX => Err(Error::limit("a TTL is at most 365 days")),
        Ok(ttl) => Ok(Some(ttl.max(limits::TTL_MIN))),
    }
}

/// For how many keys `test` is true.
fn count(
    keys: &[&[u8]],
    mut test: impl FnMut(&[u8]) -> Result<bool, Error>,
) -> Result<Reply, Error> {
    keys.iter().map(|key| test(key).map(i64::from)).sum::<Result<_, _>>().map(Reply::Integer)
}
