//! A private copy of some keys, on which commands run, and the one change of locks that results. All of it is pure.

mod commands;
#[cfg(test)]
pub(crate) mod tests;

use std::time::Duration;

use tenure_core::{LockName, Time};
use tenure_service::NamedGrant;

use crate::error::{Error, shown};
use crate::keys::{Database, Entry, NO_TTL, OwnGrant, Value};

#[derive(Debug, Default)]
pub(crate) struct Transaction {
    database: Database,
    keys: Vec<Key>,
    /// Whether the stored TTL of a key was read.
    has_read_ttl: bool,
}

#[derive(Debug)]
struct Key {
    name: LockName,
    stored: Option<Entry>,
    write: Option<Write>,
    was_read: bool,
}

/// The new state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Write {
    Deleted,
    Set { value: Value, ttl: Duration },
}

/// What the service must do.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Acquire {
        names: Vec<LockName>,
        value: Value,
        ttl: Duration,
    },
    Renew {
        grant: NamedGrant,
        ttl: Duration,
    },
    Shorten {
        grant: NamedGrant,
        ttl: Duration,
        if_expires_at: Time,
    },
    /// An extension that was computed from the remaining time.
    RenewIf {
        grant: NamedGrant,
        ttl: Duration,
        if_expires_at: Time,
    },
    Release(NamedGrant),
}

impl Transaction {
    /// A copy of the keys with these names, which are distinct.
    pub(crate) fn new(database: Database, names: &[LockName], stored: Vec<Option<Entry>>) -> Self {
        let key = |(name, stored): (&LockName, _)| Key {
            name: name.clone(),
            stored,
            write: None,
            was_read: false,
        };
        let keys = names.iter().zip(stored).map(key).collect();
        Transaction { database, keys, has_read_ttl: false }
    }

    pub(crate) fn database(&self) -> Database {
        self.database
    }

    pub(crate) fn has_read_ttl(&self) -> bool {
        self.has_read_ttl
    }

    /// The difference from what was read. It is an error if one command cannot make it, or cannot check all that was read.
    pub(crate) fn into_change(self) -> Result<Option<Change>, Error> {
        let Some(first) = self.keys.iter().find(|key| key.is_changed()) else { return Ok(None) };
        let mut names = Vec::new();
        for key in self.keys.iter().filter(|key| key.was_read || key.is_changed()) {
            if !key.is_changed() {
                return Err(Error::unsupported(
                    "a script that writes must write each key that it reads",
                ));
            }
            if (key.lease(), &key.write) != (first.lease(), &first.write) {
                return Err(Error::unsupported(ONE_CHANGE));
            }
            names.push(key.name.clone());
        }
        Ok(Some(match (first.own(), first.write.clone()) {
            (None, Some(Write::Set { value, ttl })) => Change::Acquire { names, value, ttl },
            (Some(own), Some(Write::Set { ttl, .. })) => self.new_ttl(names, own, ttl),
            (Some(_), _) if self.has_read_ttl => {
                return Err(Error::unsupported(
                    "a script that reads a TTL cannot release; compare the value instead",
                ));
            }
            (Some(OwnGrant { lease, .. }), _) => Change::Release(NamedGrant { names, lease }),
            (None, _) => unreachable!("only a key of the caller can be deleted"),
        }))
    }

    fn new_ttl(&self, names: Vec<LockName>, own: OwnGrant, ttl: Duration) -> Change {
        let (grant, if_expires_at) = (NamedGrant { names, lease: own.lease }, own.expires_at);
        match (ttl < own.expires_in, self.has_read_ttl) {
            (true, _) => Change::Shorten { grant, ttl, if_expires_at },
            (false, true) => Change::RenewIf { grant, ttl, if_expires_at },
            (false, false) => Change::Renew { grant, ttl },
        }
    }

    fn key(&mut self, key: &[u8]) -> Result<&mut Key, Error> {
        let found = self.keys.iter_mut().find(|known| self.database.key(&known.name) == key);
        found.ok_or_else(|| Error::script(format_args!("the key '{}' is not in KEYS", shown(key))))
    }

    fn read(&mut self, key: &[u8]) -> Result<&mut Key, Error> {
        let key = self.key(key)?;
        key.was_read = true;
        Ok(key)
    }
}

const ONE_CHANGE: &str = "a command or script can acquire keys with one value and one TTL, or extend or release keys that were \
                          acquired together; use one command for each lock";

impl Key {
    /// `None`: the key is missing.
    fn value(&self) -> Option<&Value> {
        match &self.write {
            Some(Write::Deleted) => None,
            Some(Write::Set { value, .. }) => Some(value),
            None => self.stored.as_ref().map(|entry| &entry.value),
        }
    }

    fn has_value(&self, bytes: &[u8]) -> bool {
        self.value().is_some_and(|value| *value.bytes() == *bytes)
    }

    /// `None`: the key is missing, or has no TTL.
    fn expires_in(&self) -> Option<Duration> {
        match &self.write {
            Some(Write::Set { ttl, .. }) if *ttl != NO_TTL => Some(*ttl),
            Some(_) => None,
            None => self.stored.as_ref()?.expires_in,
        }
    }

    fn own(&self) -> Option<OwnGrant> {
        self.stored.as_ref()?.own
    }

    fn lease(&self) -> Option<[u8; 32]> {
        self.own().map(|own| own.lease)
    }

    fn is_changed(&self) -> bool {
        matches!((&self.stored, &self.write), (Some(_), Some(_)) | (None, Some(Write::Set { .. })))
    }

    fn write(&mut self, write: Write) -> Result<(), Error> {
        match (&self.stored, &write) {
            (Some(Entry { own: None, .. }), _) => Err(Error::forbidden(format_args!(
                "'{}' is held with another API key or by a native client; `tenure why` shows the holder",
                self.name
            ))),
            (Some(stored), Write::Set { value, .. }) if *value != stored.value => {
                Err(Error::unsupported("the value of a key names its holder, and cannot change"))
            }
            _ => {
                self.write = Some(write);
                Ok(())
            }
        }
    }
}
