//! A private copy of some keys, on which commands run, and the changes of locks that result. All of it is pure.

mod auxiliary;
mod changes;
mod commands;
mod expiry;
mod hashes;
mod sorted_sets;
mod strings;
#[cfg(test)]
pub(crate) mod tests;

use std::time::Duration;

use bytes::Bytes;
use tenure_core::{Expected, LockName};

use crate::error::{Error, Reason, shown};
use crate::keys::{Database, Entry, LatchId, NO_TTL, Value};
use crate::reply::Reply;
pub(crate) use changes::{Action, Change};

#[derive(Debug, Default)]
pub(crate) struct Transaction {
    database: Database,
    /// Since 1970, by the clock of this node.
    now: Duration,
    /// Sorted by name.
    keys: Vec<Key>,
    /// Channels and their messages.
    messages: Vec<(Bytes, Bytes)>,
    /// How many writes and messages there were.
    effects: usize,
    /// The key that has ended the run because it is not in the copy.
    absent_key: Option<(Database, Bytes)>,
    /// The latch of an earlier release.
    pub(crate) stored_latch: Option<LatchId>,
    /// The latch that was looked for in vain.
    absent_latch: Option<LatchId>,
    /// The latch of the release in this run.
    new_latch: Option<LatchId>,
}

#[derive(Debug)]
struct Key {
    name: LockName,
    stored: Option<Entry>,
    write: Option<Write>,
    /// Whether anything was read, if only whether it exists.
    was_read: bool,
    was_value_read: bool,
    was_stored_ttl_read: bool,
    is_watched: bool,
}

/// The new state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Write {
    Deleted,
    /// Without `ttl`, the stored deadline stays.
    Set {
        value: Value,
        ttl: Option<Duration>,
    },
}

impl Transaction {
    /// A copy of the keys with these names, which are sorted and distinct.
    pub(crate) fn new(
        database: Database,
        now: Duration,
        names: &[LockName],
        stored: impl IntoIterator<Item = Option<Entry>>,
    ) -> Self {
        let key = |(name, stored): (&LockName, _)| Key {
            name: name.clone(),
            stored,
            write: None,
            was_read: false,
            was_value_read: false,
            was_stored_ttl_read: false,
            is_watched: false,
        };
        let keys = names.iter().zip(stored).map(key).collect();
        Transaction { database, now, keys, ..Transaction::default() }
    }

    /// Runs a script, whose `SELECT` ends with it.
    pub(crate) fn run_script(
        &mut self,
        script: impl FnOnce(&mut Self) -> Result<Reply, Error>,
    ) -> Result<Reply, Error> {
        let (database, effects) = (self.database, self.effects);
        let result = script(self);
        self.database = database;
        match result {
            // Redis keeps these writes.
            Err(Error::Usual(text)) if self.effects > effects => Err(Error::Rejected(
                Reason::Script,
                format!("{text} (Tenure has discarded the writes of this script)"),
            )),
            result => result,
        }
    }

    /// Whether a key of the copy is as `WATCH` has seen it.
    pub(crate) fn check_watched(&mut self, name: &LockName, seen: Option<&Entry>) -> bool {
        let key = self
            .keys
            .iter_mut()
            .find(|key| key.name == *name)
            .expect("watched keys are in the copy");
        (key.was_read, key.was_value_read, key.is_watched) = (true, true, true);
        match (&key.stored, seen) {
            (Some(stored), Some(seen)) => stored.is_same(seen),
            (stored, seen) => stored.is_none() && seen.is_none(),
        }
    }

    /// The keys as they were before the run.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (&LockName, &Option<Entry>)> {
        self.keys.iter().map(|key| (&key.name, &key.stored))
    }

    pub(crate) fn stored_entry(&self, name: &LockName) -> Option<&Entry> {
        self.keys[self.position(name.as_str().as_bytes())?].stored.as_ref()
    }

    pub(crate) fn absent_latch(&self) -> Option<LatchId> {
        self.absent_latch
    }

    pub(crate) fn messages(&self) -> &[(Bytes, Bytes)] {
        &self.messages
    }

    pub(crate) fn absent_key(&self) -> Option<&(Database, Bytes)> {
        self.absent_key.as_ref()
    }

    pub(crate) fn has_read_ttl(&self) -> bool {
        self.keys.iter().any(|key| key.was_stored_ttl_read)
    }

    pub(crate) fn has_watched_keys(&self) -> bool {
        self.keys.iter().any(|key| key.is_watched)
    }

    pub(crate) fn has_read_changed_values(&self) -> bool {
        self.keys.iter().all(|key| key.was_value_read || !key.is_changed())
    }

    /// Whether one conditional write cannot check all that the run depends on.
    pub(crate) fn has_used_several_keys(&self) -> bool {
        self.keys.iter().filter(|key| key.was_read).nth(1).is_some()
    }

    /// What the run depends on, sorted by name.
    pub(crate) fn expectations(&self) -> impl Iterator<Item = (&LockName, Expected)> {
        self.keys.iter().filter(|key| key.was_read).map(|key| (&key.name, key.expected()))
    }

    /// Those of its expectations that no write checks.
    pub(crate) fn unchanged_keys(&self) -> (Vec<LockName>, Vec<Expected>) {
        let keys = self.keys.iter().filter(|key| key.was_read && !key.is_changed());
        keys.map(|key| (key.name.clone(), key.expected())).unzip()
    }

    fn position(&self, name: &[u8]) -> Option<usize> {
        self.keys.binary_search_by_key(&name, |key| key.name.as_str().as_bytes()).ok()
    }

    fn key(&mut self, key: &[u8]) -> Result<&mut Key, Error> {
        // Most keys are their own names, and need no allocation.
        let plain = if self.database == Database::default() { self.position(key) } else { None };
        let Some(position) =
            plain.or_else(|| self.position(self.database.lock_name(key).as_str().as_bytes()))
        else {
            self.absent_key = Some((self.database, Bytes::copy_from_slice(key)));
            return Err(Error::script(format_args!(
                "the key '{}' is not in KEYS; pass every key that the script uses in KEYS",
                shown(key)
            )));
        };
        Ok(&mut self.keys[position])
    }

    fn read(&mut self, key: &[u8]) -> Result<&mut Key, Error> {
        let key = self.key(key)?;
        key.was_read = true;
        Ok(key)
    }

    fn exists(&mut self, key: &[u8]) -> Result<bool, Error> {
        Ok(self.read(key)?.value().is_some())
    }

    fn value(&mut self, key: &[u8]) -> Result<Option<&Value>, Error> {
        let key = self.read(key)?;
        key.was_value_read = true;
        Ok(key.value())
    }

    /// A new key without a condition or an earlier read is that of a cache.
    fn require_read(&mut self, key: &[u8]) -> Result<(), Error> {
        match self.key(key)?.was_read || self.exists(key)? {
            true => Ok(()),
            false => Err(Error::unsupported(
                "this command would create a key without checking that it is free; acquire \
                 a key with SET NX, and keep other data in Redis",
            )
            .generic()),
        }
    }

    /// Writes a value, and keeps the TTL.
    fn replace(&mut self, key: &[u8], value: Value) -> Result<(), Error> {
        let known = self.read(key)?;
        let ttl = match &known.write {
            Some(Write::Set { ttl, .. }) => *ttl,
            _ => known.value().is_none().then_some(NO_TTL),
        };
        self.write(key, Write::Set { value, ttl })
    }

    /// Whether the key has existed.
    fn delete(&mut self, key: &[u8]) -> Result<bool, Error> {
        let exists = self.exists(key)?;
        if exists {
            self.write(key, Write::Deleted)?;
        }
        Ok(exists)
    }

    fn write(&mut self, key: &[u8], write: Write) -> Result<(), Error> {
        self.effects += 1;
        let key = self.read(key)?;
        if key.stored.as_ref().is_some_and(|entry| !entry.is_own) {
            return Err(Error::forbidden(format_args!(
                "'{}' is held with another API key or by one of Tenure's own clients; \
                 `tenure why` shows the holder",
                key.name
            )));
        }
        key.write = Some(write);
        Ok(())
    }
}

impl Key {
    /// `None`: the key is missing.
    fn value(&self) -> Option<&Value> {
        match &self.write {
            Some(Write::Deleted) => None,
            Some(Write::Set { value, .. }) => Some(value),
            None => self.stored.as_ref().map(|entry| &entry.value),
        }
    }

    /// `None`: the key is missing, or has no TTL.
    fn read_ttl(&mut self) -> Option<Duration> {
        match &self.write {
            Some(Write::Deleted) => None,
            Some(Write::Set { ttl: Some(ttl), .. }) => Some(*ttl).filter(|ttl| *ttl != NO_TTL),
            _ => {
                self.was_stored_ttl_read = self.stored.is_some();
                self.stored.as_ref()?.expires_in
            }
        }
    }

    fn expected(&self) -> Expected {
        let Some(stored) = &self.stored else { return Expected::Available };
        let needs_deadline = self.was_stored_ttl_read || self.is_watched;
        match stored.grant {
            _ if !self.was_value_read && !needs_deadline && self.write.is_none() => {
                Expected::Unavailable
            }
            Some(it) => Expected::Lease(it.lease, needs_deadline.then_some(it.expires_at)),
            None => Expected::Token(stored.token),
        }
    }

    fn is_changed(&self) -> bool {
        match (&self.stored, &self.write) {
            (_, None) | (None, Some(Write::Deleted)) => false,
            (Some(stored), Some(Write::Set { value, ttl: None })) => stored.value != *value,
            _ => true,
        }
    }
}
