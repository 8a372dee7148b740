//! The rules under overload: which work goes first, and how much of a limit one API key gets.
//!
//! Each place where work can queue or be refused applies them. They change no stored state.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::command::Command;
use crate::text::{KeyName, TableName};

/// A key gets more of a shared limit until it has this many times what is still free.
const SHARE_FACTOR: usize = 7;

/// The priority of work, the highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WorkClass {
    /// Keeps or ends what is granted, checks health, or comes from an operator. It has a reserve, and a bound of its own.
    Essential,
    /// Acquires, reads, writes of rows and streams. It is limited, and keys share each limit.
    New,
    /// Clean-up, resync and checkpoints. It is paced.
    Background,
}

impl Command {
    /// The class of the command when a client sends it.
    pub fn class(&self) -> WorkClass {
        match self {
            _ if self.is_of_redis_port() => WorkClass::Essential,
            Command::Acquire(_)
            | Command::Convert(_)
            | Command::OpenSession(_)
            | Command::WriteRow(_)
            | Command::MakeTable { .. }
            | Command::DropTable { .. }
            | Command::TakeIds(_) => WorkClass::New,
            Command::Job(job) if job.action.can_create() => WorkClass::New,
            Command::Transaction(it) if it.has_acquire() => WorkClass::New,
            Command::Tick
            | Command::NewTerm
            | Command::RaiseEpoch { .. }
            | Command::RaiseFormat { .. }
            | Command::Renew(_)
            | Command::RenewByToken(_)
            | Command::KeepAlive { .. }
            | Command::Amend(_)
            | Command::Shorten(_)
            | Command::Transaction(_)
            | Command::Release(_)
            | Command::Cancel(_)
            | Command::HandOver(_)
            | Command::EndSession(_)
            | Command::Detach(_)
            | Command::Absent { .. }
            | Command::AnnounceListeners { .. }
            | Command::Job(_)
            | Command::Recall(_)
            | Command::Break(_)
            | Command::Resize(_)
            | Command::EndDelay(_)
            | Command::PutKey(_)
            | Command::RemoveKey { .. } => WorkClass::Essential,
        }
    }

    /// Whether it opens a session or writes the row of the Redis port itself. Without these, no Redis client can renew.
    pub fn is_of_redis_port(&self) -> bool {
        match self {
            Command::OpenSession(open) => open.caller.key == KeyName::of_redis_port(),
            Command::WriteRow(write) => *write.name.table() == TableName::of_redis_port(),
            _ => false,
        }
    }

    /// The API key whose share of a queue the command takes. Those without one have a share together.
    pub fn key(&self) -> Option<&KeyName> {
        let caller = match self {
            Command::Acquire(it) => &it.caller,
            Command::Convert(it) => &it.caller,
            Command::OpenSession(it) => &it.caller,
            Command::WriteRow(it) => &it.caller,
            Command::TakeIds(it) => &it.caller,
            Command::Renew(it) => &it.caller,
            Command::Release(it) => &it.caller,
            Command::Cancel(it) => &it.caller,
            Command::HandOver(it) => &it.caller,
            Command::EndSession(it) => &it.caller,
            Command::Transaction(it) => &it.caller,
            _ => return None,
        };
        Some(&caller.key)
    }
}

/// How much is in use of a limit that all keys share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The limit.
    pub max: usize,
    /// What all keys use together.
    pub total: usize,
    /// What the requesting key uses. Zero if the server has no other key, so that it gets all.
    pub own: usize,
}

impl Share {
    /// The limit of which a single key gets `own_max`.
    pub const fn max_for(own_max: usize) -> usize {
        own_max + own_max / SHARE_FACTOR
    }

    /// Whether the key gets more. It leaves an eighth of what the other keys do not use, so a key that has nothing is
    /// refused only when several have taken all that they can.
    pub fn has_room(self) -> bool {
        self.own < self.max.saturating_sub(self.total).saturating_mul(SHARE_FACTOR)
    }
}

/// How much each key uses of something. `None` stands for all work without a key.
#[derive(Debug, Default)]
pub struct Tally {
    total: usize,
    by_key: BTreeMap<Option<KeyName>, usize>,
}

impl Tally {
    /// What all keys use together.
    pub fn total(&self) -> usize {
        self.total
    }

    /// What one key uses.
    pub fn of(&self, key: Option<&KeyName>) -> usize {
        self.by_key.get(&key.cloned()).copied().unwrap_or(0)
    }

    /// The key's share of a limit.
    pub fn share(&self, key: Option<&KeyName>, max: usize) -> Share {
        Share { max, total: self.total, own: self.of(key) }
    }

    /// Counts more for a key.
    pub fn add(&mut self, key: Option<&KeyName>, amount: usize) {
        self.total += amount;
        *self.by_key.entry(key.cloned()).or_default() += amount;
    }

    /// Takes back what was added. A key that uses nothing takes no memory.
    pub fn subtract(&mut self, key: Option<&KeyName>, amount: usize) {
        self.total -= amount;
        if let Entry::Occupied(mut own) = self.by_key.entry(key.cloned()) {
            *own.get_mut() -= amount;
            if *own.get() == 0 {
                own.remove();
            }
        }
    }
}

/// A limit that has refused or delayed work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReachedLimit {
    /// Its name in errors, the log and metrics.
    pub name: &'static str,
    /// Its setting.
    pub max: u64,
    /// How often it was reached.
    pub times: u64,
}

/// Collects the limits that are reached, until the server reports them.
#[derive(Debug, Default)]
pub struct ReachedLimits(Mutex<BTreeMap<&'static str, ReachedLimit>>);

impl ReachedLimits {
    /// Counts that a limit with the setting `max` was reached.
    pub fn count(&self, name: &'static str, max: usize) {
        let first = ReachedLimit { name, max: max as u64, times: 0 };
        self.lock().entry(name).or_insert(first).times += 1;
    }

    /// Returns those that were reached since the last call.
    pub fn take(&self) -> Vec<ReachedLimit> {
        std::mem::take(&mut *self.lock()).into_values().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, ReachedLimit>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(max: usize, others: usize) -> usize {
        (0..).find(|&own| !Share { max, total: others + own, own }.has_room()).unwrap()
    }

    #[test]
    fn each_key_leaves_an_eighth_of_what_the_others_do_not_use() {
        assert_eq!(take_all(4_096, 0), 3_584);
        assert_eq!(take_all(4_096, 3_584), 448);
        assert_eq!(take_all(4_096, 4_095), 1);
        assert_eq!(take_all(4_096, 5_000), 0);
        assert_eq!(take_all(Share::max_for(100_000), 0), 100_000);
    }
}
