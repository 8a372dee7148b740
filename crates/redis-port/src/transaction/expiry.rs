//! Commands on TTLs. An absolute time becomes a TTL by the clock of this node.

use std::time::Duration;

use tenure_core::limits;

use super::{Transaction, Write};
use crate::error::{Error, shown};
use crate::keys::{NO_TTL, TTL_MAX, Value};
use crate::request::integer;
use crate::verb::Scale;

impl Transaction {
    pub(super) fn expire(
        &mut self,
        key: &[u8],
        number: &[u8],
        scale: Scale,
        options: &[&[u8]],
    ) -> Result<bool, Error> {
        let [if_none, if_some, if_greater, if_less] = conditions(options)?;
        let ttl = self.ttl(integer(number)?, scale, "expire")?;
        if !options.is_empty() {
            let is_met = match self.read(key)?.read_ttl() {
                None => !if_some && !if_greater,
                Some(left) => !if_none && (!if_greater || ttl > left) && (!if_less || ttl < left),
            };
            if !is_met {
                return Ok(false);
            }
        }
        self.set_ttl(key, ttl)
    }

    pub(super) fn persist(&mut self, key: &[u8]) -> Result<bool, Error> {
        Ok(self.read(key)?.read_ttl().is_some() && self.set_ttl(key, NO_TTL)?)
    }

    /// Milliseconds are rounded down, and seconds to the nearest, as in Redis.
    pub(super) fn remaining(&mut self, key: &[u8], scale: Scale) -> Result<i64, Error> {
        let key = self.read(key)?;
        let Some(left) = key.read_ttl() else {
            return Ok(if key.value().is_some() { -1 } else { -2 });
        };
        Ok((self.now_on(scale) + millis(left) + scale.unit_millis() / 2) / scale.unit_millis())
    }

    /// Whether the key exists.
    pub(super) fn set_ttl(&mut self, key: &[u8], ttl: Duration) -> Result<bool, Error> {
        let Some(value) = self.read(key)?.value().cloned() else { return Ok(false) };
        self.store(key, value, ttl).map(|()| true)
    }

    /// A TTL of zero deletes the key.
    pub(super) fn store(&mut self, key: &[u8], value: Value, ttl: Duration) -> Result<(), Error> {
        match ttl {
            Duration::ZERO => self.write(key, Write::Deleted),
            _ => self.write(key, Write::Set { value, ttl: Some(ttl.max(limits::TTL_MIN)) }),
        }
    }

    /// For the commands that take only positive numbers.
    pub(super) fn ttl_of_positive(
        &self,
        number: &[u8],
        scale: Scale,
        command: &str,
    ) -> Result<Duration, Error> {
        match integer(number)? {
            number @ 1.. => self.ttl(number, scale, command),
            _ => Err(invalid_time(command)),
        }
    }

    /// Zero if the time has passed.
    fn ttl(&self, number: i64, scale: Scale, command: &str) -> Result<Duration, Error> {
        let end = number.checked_mul(scale.unit_millis()).ok_or_else(|| invalid_time(command))?;
        match Duration::from_millis(end.saturating_sub(self.now_on(scale)).try_into().unwrap_or(0))
        {
            ttl if ttl > TTL_MAX => Err(Error::limit("a TTL must be at most 365 days")),
            ttl => Ok(ttl),
        }
    }

    /// In milliseconds.
    fn now_on(&self, scale: Scale) -> i64 {
        match scale {
            Scale::Seconds | Scale::Millis => 0,
            Scale::UnixSeconds | Scale::UnixMillis => millis(self.now),
        }
    }
}

/// Whether the options have `NX`, `XX`, `GT` and `LT`.
fn conditions(options: &[&[u8]]) -> Result<[bool; 4], Error> {
    let mut found = [false; 4];
    for option in options {
        let position =
            [b"NX", b"XX", b"GT", b"LT"].iter().position(|name| option.eq_ignore_ascii_case(*name));
        let unknown = || Error::usual(format_args!("Unsupported option {}", shown(option)));
        found[position.ok_or_else(unknown)?] = true;
    }
    match found {
        [true, others @ ..] if others.contains(&true) => {
            Err(Error::usual("NX and XX, GT or LT options at the same time are not compatible"))
        }
        [_, _, true, true] => {
            Err(Error::usual("GT and LT options at the same time are not compatible"))
        }
        _ => Ok(found),
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).expect("it is far below a million years")
}

fn invalid_time(command: &str) -> Error {
    Error::usual(format_args!("invalid expire time in '{command}' command"))
}
