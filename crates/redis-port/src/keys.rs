//! Keys as the names of locks, their values, and what a Redis client sees of a lock.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{FirstHolder, Holder, KeyName, LockName, Occupancy, RedisKey, Time, Token};
pub(crate) use tenure_service::marks::NO_TTL;
use tenure_service::marks::{REDIS_VALUE_BYTES_MAX, is_redis_value};

use crate::error::{Error, shown};

/// The number that `SELECT` has chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database(u8);

impl Database {
    pub(crate) fn new(number: i64) -> Result<Self, Error> {
        let number = u8::try_from(number).ok().filter(|number| *number < 16);
        number.map(Database).ok_or_else(|| Error::usual("DB index is out of range"))
    }

    pub(crate) fn lock_name(self, key: &[u8]) -> Result<LockName, Error> {
        let invalid = |why: &dyn std::fmt::Display| {
            Error::limit(format_args!("the key '{}' is the name of a lock, and {why}", shown(key)))
        };
        let text = str::from_utf8(key).map_err(|_| invalid(&"must be UTF-8"))?;
        let name = match self.0 {
            0 => LockName::new(text),
            number => LockName::new(format!("db{number}/{text}")),
        };
        name.and_then(|name| name.check_new().map(|()| name)).map_err(|why| invalid(&why))
    }

    /// The key of a name that [`Self::lock_name`] has made.
    pub(crate) fn key(self, name: &LockName) -> &[u8] {
        let name = name.as_str();
        name.split_once('/').filter(|_| self.0 > 0).map_or(name, |(_, key)| key).as_bytes()
    }
}

/// The value of a key, short enough to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value(Arc<[u8]>);

impl Value {
    pub(crate) fn new(bytes: &[u8]) -> Result<Self, Error> {
        if !is_redis_value(bytes) {
            return Err(Error::limit(format_args!(
                "a value names a lock's holder, in at most {REDIS_VALUE_BYTES_MAX} bytes"
            )));
        }
        Ok(Value(bytes.into()))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn into_bytes(self) -> Arc<[u8]> {
        self.0
    }

    /// The value of a lock that no Redis client holds.
    fn of_native(token: Token) -> Self {
        Value::new(format!("tenure:{token}").as_bytes()).expect("it is short")
    }
}

/// A key that exists: a lock that is not available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    /// `None`: the key has no TTL.
    pub(crate) expires_in: Option<Duration>,
    /// The token, if the holder is a Redis client.
    pub(crate) token: Option<Token>,
    /// The grant, if the caller may change it.
    pub(crate) own: Option<OwnGrant>,
}

/// A grant that was made through this port, with the caller's API key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnGrant {
    pub(crate) lease: [u8; 32],
    pub(crate) expires_at: Time,
    pub(crate) expires_in: Duration,
}

impl Entry {
    /// What the client with this API key sees; `None`: the key is missing.
    pub(crate) fn of(occupancy: Occupancy, caller: &KeyName) -> Option<Self> {
        match occupancy {
            Occupancy::Available => None,
            Occupancy::Blocked { opens_in } => Some(Entry::of_native(Token::default(), opens_in)),
            Occupancy::Held(holder) => Some(Entry::of_holder(holder, caller)),
        }
    }

    /// What the refusal of an acquire shows of a lock. It does not say who may change the key.
    pub(crate) fn of_refusal(holder: Option<&Holder>) -> Self {
        let mut entry = Entry::of_native(holder.map(|it| it.token).unwrap_or_default(), NO_TTL);
        if let Some(value) = holder.and_then(|holder| holder.redis_value.clone().map(Value)) {
            (entry.value, entry.token) = (value, holder.map(|holder| holder.token));
        }
        entry
    }

    fn of_holder(holder: FirstHolder, caller: &KeyName) -> Self {
        let FirstHolder { token, key, redis_key, hashed_lease, expires_at, expires_in } = holder;
        match hashed_lease.zip(redis_key) {
            Some((lease, RedisKey { value, has_no_ttl })) => Entry {
                value: Value(value),
                expires_in: (!has_no_ttl).then_some(expires_in),
                token: Some(token),
                own: (key == *caller).then_some(OwnGrant { lease, expires_at, expires_in }),
            },
            None => Entry::of_native(token, expires_in),
        }
    }

    fn of_native(token: Token, expires_in: Duration) -> Self {
        Entry {
            value: Value::of_native(token),
            expires_in: Some(expires_in),
            token: None,
            own: None,
        }
    }
}
