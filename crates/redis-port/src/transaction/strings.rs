//! Commands on keys whose value is a string.

use super::Transaction;
use crate::error::Error;
use crate::keys::{NO_TTL, Value, checked};
use crate::reply::Reply;
use crate::request::UpperCase;
use crate::verb::Scale;

/// The options of `SET` and `GETEX`.
#[derive(Default)]
struct Options<'a> {
    condition: Option<Condition<'a>>,
    expiry: Option<Expiry>,
    /// The argument of [`Expiry::On`].
    number: &'a [u8],
    returns_value: bool,
}

#[derive(Clone, Copy)]
enum Condition<'a> {
    Missing,
    Exists,
    Equal(&'a [u8]),
    NotEqual(&'a [u8]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expiry {
    Keep,
    Persist,
    On(Scale),
}

impl Transaction {
    pub(super) fn set_with_options(
        &mut self,
        key: &[u8],
        value: &[u8],
        options: &[&[u8]],
    ) -> Result<Reply, Error> {
        let Options { condition, expiry, number, returns_value } = Options::parse(options)?;
        let ttl = match expiry {
            None => Some(NO_TTL),
            Some(Expiry::Keep) => None,
            Some(Expiry::On(scale)) => Some(self.ttl_of_positive(number, scale, "set")?),
            Some(Expiry::Persist) => return Err(Error::syntax()),
        };
        let earlier = returns_value.then(|| self.get(key)).transpose()?;
        let is_met = match condition {
            None => self.require_read(key).map(|()| true)?,
            Some(Condition::Missing) => !self.exists(key)?,
            Some(Condition::Exists) => self.exists(key)?,
            Some(Condition::Equal(expected)) => self.text(key)? == Some(expected),
            Some(Condition::NotEqual(expected)) => self.text(key)? != Some(expected),
        };
        let value = Value::Text(checked(value)?);
        match ttl {
            _ if !is_met => return Ok(earlier.unwrap_or(Reply::Nil)),
            Some(ttl) => self.store(key, value, ttl)?,
            None => self.replace(key, value)?,
        }
        Ok(earlier.unwrap_or(Reply::OK))
    }

    pub(super) fn set_with_ttl(
        &mut self,
        key: &[u8],
        value: &[u8],
        number: &[u8],
        scale: Scale,
    ) -> Result<Reply, Error> {
        let command = if scale == Scale::Seconds { "setex" } else { "psetex" };
        let ttl = self.ttl_of_positive(number, scale, command)?;
        self.require_read(key)?;
        self.store(key, Value::Text(checked(value)?), ttl).map(|()| Reply::OK)
    }

    pub(super) fn set_all(&mut self, pairs: &[&[u8]]) -> Result<(), Error> {
        pairs.chunks(2).try_for_each(|pair| self.set_with_options(pair[0], pair[1], &[]).map(drop))
    }

    pub(super) fn set_all_if_missing(&mut self, pairs: &[&[u8]]) -> Result<bool, Error> {
        let mut are_missing = true;
        for pair in pairs.chunks(2) {
            checked(pair[1])?;
            are_missing &= !self.exists(pair[0])?;
        }
        if are_missing {
            self.set_all(pairs)?;
        }
        Ok(are_missing)
    }

    pub(super) fn delete_with_options(
        &mut self,
        key: &[u8],
        options: &[&[u8]],
    ) -> Result<bool, Error> {
        let (option, expected) = match *options {
            [] => return self.delete(key),
            [option, expected] => (option, expected),
            _ => return Err(Error::arity(b"delex")),
        };
        let must_be_equal = match UpperCase::of(option).bytes() {
            b"IFEQ" => true,
            b"IFNE" => false,
            _ => return Err(Error::unsupported_option(option)),
        };
        let Some(value) = self.value(key)? else { return Ok(false) };
        let text = value.text().map_err(|_| {
            Error::usual("Key should be of string type if conditions are specified")
        })?;
        Ok((text == expected) == must_be_equal && self.delete(key)?)
    }

    pub(super) fn text(&mut self, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        self.value(key)?.map(Value::text).transpose()
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Result<Reply, Error> {
        Ok(self.text(key)?.map_or(Reply::Nil, Reply::bytes))
    }

    pub(super) fn get_all(&mut self, keys: &[&[u8]]) -> Result<Reply, Error> {
        let get = |key: &&[u8]| {
            Ok(self.value(key)?.and_then(|it| it.text().ok()).map_or(Reply::Nil, Reply::bytes))
        };
        keys.iter().map(get).collect::<Result<_, _>>().map(Reply::Array)
    }

    pub(super) fn get_and_expire(&mut self, key: &[u8], options: &[&[u8]]) -> Result<Reply, Error> {
        let Options { condition, expiry, number, returns_value } = Options::parse(options)?;
        if condition.is_some() || returns_value || expiry == Some(Expiry::Keep) {
            return Err(Error::syntax());
        }
        let reply = self.get(key)?;
        let ttl = match expiry.filter(|_| reply != Reply::Nil) {
            None => return Ok(reply),
            Some(Expiry::On(scale)) => self.ttl_of_positive(number, scale, "getex")?,
            Some(_) => NO_TTL,
        };
        self.set_ttl(key, ttl).map(|_| reply)
    }

    /// Both ends are included, and negative ones count from the end of the value.
    pub(super) fn get_range(&mut self, key: &[u8], first: i64, last: i64) -> Result<Reply, Error> {
        let value = self.text(key)?.unwrap_or_default();
        let offset = |index: i64| {
            let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
            if index < 0 { value.len().saturating_sub(distance) } else { distance }
        };
        let end = offset(last).saturating_add(1).min(value.len());
        let is_reversed = first < 0 && last < first;
        let part = value.get(offset(first)..end).filter(|_| !is_reversed);
        Ok(Reply::bytes(part.unwrap_or_default()))
    }
}

impl<'a> Options<'a> {
    /// A TTL can be repeated, and then its last argument counts.
    fn parse(words: &[&'a [u8]]) -> Result<Self, Error> {
        let (mut options, mut words) = (Options::default(), words.iter().copied());
        while let Some(word) = words.next() {
            let mut argument = || words.next().ok_or_else(Error::syntax);
            match UpperCase::of(word).bytes() {
                b"NX" => options.set_condition(Condition::Missing)?,
                b"XX" => options.set_condition(Condition::Exists)?,
                b"IFEQ" => options.set_condition(Condition::Equal(argument()?))?,
                b"IFNE" => options.set_condition(Condition::NotEqual(argument()?))?,
                b"EX" => options.set_expiry(Expiry::On(Scale::Seconds), argument()?)?,
                b"PX" => options.set_expiry(Expiry::On(Scale::Millis), argument()?)?,
                b"EXAT" => options.set_expiry(Expiry::On(Scale::UnixSeconds), argument()?)?,
                b"PXAT" => options.set_expiry(Expiry::On(Scale::UnixMillis), argument()?)?,
                b"KEEPTTL" => options.set_expiry(Expiry::Keep, b"")?,
                b"PERSIST" => options.set_expiry(Expiry::Persist, b"")?,
                b"GET" => options.returns_value = true,
                b"IFDEQ" | b"IFDNE" => return Err(Error::unsupported_option(word)),
                _ => return Err(Error::syntax()),
            }
        }
        Ok(options)
    }

    fn set_condition(&mut self, condition: Condition<'a>) -> Result<(), Error> {
        use Condition::{Exists, Missing};
        match (self.condition.replace(condition), condition) {
            (None, _) | (Some(Missing), Missing) | (Some(Exists), Exists) => Ok(()),
            (Some(Missing), Exists) | (Some(Exists), Missing) => Err(Error::syntax()),
            // Redis accepts some of these, depending on their order.
            _ => {
                Err(Error::unsupported("IFEQ and IFNE must not be combined with another condition"))
            }
        }
    }

    fn set_expiry(&mut self, expiry: Expiry, number: &'a [u8]) -> Result<(), Error> {
        self.number = number;
        match self.expiry.replace(expiry) {
            Some(earlier) if earlier != expiry => Err(Error::syntax()),
            _ => Ok(()),
        }
    }
}
