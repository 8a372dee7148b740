//! Keys as the names of locks, and what a Redis client sees of a lock.

#[cfg(test)]
mod tests;
mod value;

use std::borrow::Cow;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use sha2::{Digest, Sha256};
pub(crate) use tenure_core::marks::NO_TTL;
use tenure_core::{FirstHolder, Holder, KeyName, LockName, Occupancy, Time, Token, limits};

use crate::error::Error;
pub(crate) use value::{Field, Latch, LatchId, Member, Value, checked};

/// The longest TTL that a client can ask for.
pub(crate) const TTL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

// These make the names of keys that are not valid names. Nodes that made different ones would allow two holders.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
const ESCAPED_SUFFIX: &str = "~escaped";
const HASH_SEPARATOR: &str = "~sha256:";
const BYTES_BEFORE_HASH: usize = 400;

const DATABASES: u8 = 16;

/// The number that `SELECT` has chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Database(u8);

impl Database {
    pub(crate) fn new(number: i64) -> Result<Self, Error> {
        let number = u8::try_from(number).ok().filter(|number| *number < DATABASES);
        number.map(Database).ok_or_else(|| Error::usual("DB index is out of range"))
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..DATABASES).map(Database)
    }

    /// The database and the rest of a name.
    pub(crate) fn split(name: &[u8]) -> (Self, &[u8]) {
        match name {
            [b'd', b'b', digit @ b'1'..=b'9', b'/', key @ ..] => (Database(digit - b'0'), key),
            [b'd', b'b', b'1', digit @ b'0'..=b'5', b'/', key @ ..] => {
                (Database(10 + digit - b'0'), key)
            }
            _ => (Database(0), name),
        }
    }

    /// An escaped name begins like its key, so that the prefixes of API keys apply.
    pub(crate) fn lock_name(self, key: &[u8]) -> LockName {
        let plain =
            str::from_utf8(key).ok().and_then(|text| LockName::new(self.prefixed(text)).ok());
        plain.filter(|name| name.check_new().is_ok()).unwrap_or_else(|| self.escaped_name(key))
    }

    /// A key that has this name, unless it is in another database. A hashed key is not stored, so its name stands for it.
    pub(crate) fn key(self, name: &LockName) -> Option<Vec<u8>> {
        let (database, rest) = Database::split(name.as_str().as_bytes());
        let escaped = str::from_utf8(rest).ok()?.strip_suffix(ESCAPED_SUFFIX);
        let decoded = escaped.map(|text| percent_decode_str(text).collect::<Vec<_>>());
        let original = decoded.filter(|key| self.lock_name(key) == *name);
        (database == self).then(|| original.unwrap_or_else(|| rest.to_vec()))
    }

    /// How the names of all keys begin that begin like this.
    pub(crate) fn name_prefix(self, beginning: &[u8]) -> String {
        let unescaped =
            beginning.iter().take_while(|byte| matches!(byte, b' '..=b'~') && **byte != b'%');
        let text: String =
            unescaped.take(BYTES_BEFORE_HASH).map(|byte| char::from(*byte)).collect();
        self.prefixed(&text).into_owned()
    }

    fn prefixed(self, text: &str) -> Cow<'_, str> {
        match self.0 {
            0 => text.into(),
            number => format!("db{number}/{text}").into(),
        }
    }

    fn escaped_name(self, key: &[u8]) -> LockName {
        let escaped =
            percent_encode(&key[..key.len().min(limits::NAME_BYTES_MAX)], ESCAPED).to_string();
        LockName::new(self.prefixed(&escaped) + ESCAPED_SUFFIX).unwrap_or_else(|_| {
            let hash = hex::encode(Sha256::digest(key));
            let beginning = self.prefixed(&escaped[..BYTES_BEFORE_HASH]);
            LockName::new(format!("{beginning}{HASH_SEPARATOR}{hash}"))
                .expect("it is short and printable")
        })
    }
}

/// A key that a lock library uses besides its locks. Unless it is a latch, other programs can use it as a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Auxiliary {
    /// Redisson lists its channel among the keys of a script.
    Channel,
    /// The key of a [`Latch`].
    Latch,
    /// Symfony sets it for a millisecond, to find out whether a script can write after `TIME`.
    TimeProbe,
}

impl Auxiliary {
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        if key.starts_with(b"redisson_lock__channel:") {
            Some(Auxiliary::Channel)
        } else if key.starts_with(b"redisson_unlock_latch:") {
            // Redisson appends the lock's name, with a hash tag, and an ID.
            (key.contains(&b'{') && !key.ends_with(b"}")).then_some(Auxiliary::Latch)
        } else {
            // A client can add a prefix to all keys.
            key.ends_with(b"symfony_check_support_time").then_some(Auxiliary::TimeProbe)
        }
    }
}

/// A key that exists: a lock that is not available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    /// `None`: the key has no TTL.
    pub(crate) expires_in: Option<Duration>,
    /// That of the first holder; zero if there is none.
    pub(crate) token: Token,
    /// The grant, if the holder is a Redis client.
    pub(crate) grant: Option<Grant>,
    /// Whether the caller may change the grant: it was made with the same API key.
    pub(crate) is_own: bool,
}

/// A grant that was made through this port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    /// It changes with the value.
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
        let Some(holder) = holder else { return Entry::of_native(Token::default(), NO_TTL) };
        let mut entry = Entry::of_native(holder.token, holder.expires_in);
        let stored = holder.redis_value.clone();
        if let Some(value) =
            stored.and_then(|it| Value::decode(it, holder.redis_details.as_deref()))
        {
            entry.value = value;
            entry.expires_in.take_if(|left| *left > TTL_MAX);
        }
        entry
    }

    /// Whether nothing was written between the two reads.
    pub(crate) fn is_same(&self, other: &Entry) -> bool {
        let version = |entry: &Entry| entry.grant.map(|grant| (grant.lease, grant.expires_at));
        self.value == other.value && version(self) == version(other)
    }

    fn of_holder(holder: FirstHolder, caller: &KeyName) -> Self {
        let FirstHolder { token, key, redis_key, hashed_lease, expires_at, expires_in } = holder;
        let entry = hashed_lease.zip(redis_key).and_then(|(lease, stored)| {
            Some(Entry {
                value: Value::decode(stored.value, stored.details.as_deref())?,
                expires_in: (!stored.has_no_ttl).then_some(expires_in),
                token,
                grant: Some(Grant { lease, expires_at, expires_in }),
                is_own: key == *caller,
            })
        });
        entry.unwrap_or_else(|| Entry::of_native(token, expires_in))
    }

    fn of_native(token: Token, expires_in: Duration) -> Self {
        let value = Value::Native(format!("tenure:{token}").as_bytes().into());
        Entry { value, expires_in: Some(expires_in), token, grant: None, is_own: false }
    }
}
