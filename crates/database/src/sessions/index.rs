//! The live sessions, so that counts and pages do not visit all sessions.

use std::collections::BTreeMap;
use std::ops::Bound;

use tenure_core::{KeyName, SessionId, Tally};

#[derive(Debug, Default)]
pub(crate) struct LiveSessions {
    keys: BTreeMap<SessionId, KeyName>,
    counts: Tally,
}

impl LiveSessions {
    /// Those of clients.
    pub(crate) fn count(&self) -> usize {
        self.keys.len() - self.count_of(&KeyName::of_redis_port())
    }

    pub(crate) fn count_of(&self, key: &KeyName) -> usize {
        self.counts.of(Some(key))
    }

    pub(crate) fn key_of(&self, id: SessionId) -> Option<&KeyName> {
        self.keys.get(&id)
    }

    pub(crate) fn ids(&self) -> Vec<SessionId> {
        self.keys.keys().copied().collect()
    }

    /// Those of clients, in order of their ids.
    pub(crate) fn page(&self, after: Option<SessionId>, limit: usize) -> Vec<SessionId> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let all = self.keys.range((from, Bound::Unbounded));
        let of_clients = all.filter(|(_, key)| **key != KeyName::of_redis_port());
        of_clients.map(|(id, _)| *id).take(limit).collect()
    }

    pub(super) fn insert(&mut self, id: SessionId, key: KeyName) {
        if self.keys.insert(id, key.clone()).is_none() {
            self.counts.add(Some(&key), 1);
        }
    }

    pub(super) fn remove(&mut self, id: SessionId) {
        if let Some(key) = self.keys.remove(&id) {
            self.counts.subtract(Some(&key), 1);
        }
    }
}
