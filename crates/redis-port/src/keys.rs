//! Keys as the names of locks, values as their notes, and what a Redis client sees of a lock.

use std::borrow::Cow;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use tenure_core::{FirstHolder, Holder, KeyName, LockName, Note, Occupancy, Time, Token, limits};
use tenure_service::NamedGrant;

use crate::error::{Error, shown};

/// The TTL that stands for "none". Clients can ask for a day less.
pub(crate) const NO_TTL: Duration = limits::TTL_MAX;

const NOTE_PREFIX: &str = "redis:";
/// Besides all bytes that are not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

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

/// The value of a key, in the form in which it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value(Note);

impl Value {
    pub(crate) fn new(bytes: &[u8]) -> Result<Self, Error> {
        let encoded = Cow::from(percent_encode(bytes, ENCODED));
        Note::new([NOTE_PREFIX, &encoded].concat()).map(Value).map_err(|_| {
            let bytes_max = limits::NOTE_BYTES_MAX - NOTE_PREFIX.len();
            Error::limit(format_args!(
                "a value names a lock's holder, in at most {bytes_max} bytes"
            ))
        })
    }

    pub(crate) fn bytes(&self) -> Cow<'_, [u8]> {
        percent_decode_str(&self.0.as_str()[NOTE_PREFIX.len()..]).into()
    }

    pub(crate) fn into_note(self) -> Note {
        self.0
    }

    fn of_note(note: Option<Note>) -> Option<Self> {
        note.filter(|note| note.as_str().starts_with(NOTE_PREFIX)).map(Value)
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
        if let Some(value) = holder.and_then(|holder| Value::of_note(holder.note.clone())) {
            (entry.value, entry.token) = (value, holder.map(|holder| holder.token));
        }
        entry
    }

    fn of_holder(holder: FirstHolder, caller: &KeyName) -> Self {
        let FirstHolder { token, key, note, hashed_lease, ttl, expires_at, expires_in } = holder;
        match hashed_lease.filter(NamedGrant::is_lease).zip(Value::of_note(note)) {
            Some((lease, value)) => Entry {
                value,
                expires_in: (ttl != Some(NO_TTL)).then_some(expires_in),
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
