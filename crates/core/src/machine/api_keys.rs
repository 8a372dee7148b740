//! API keys created at run time. They are part of the state, so that every node knows them after a restart.

use super::Machine;
use super::checks::{RuleResult, limit, refuse};
use super::state::api_key::StoredKey;
use super::state::deadlines::NamedDeadline;
use crate::answer::{Answer, Refusal};
use crate::command::KeyRecord;
use crate::limits;
use crate::text::KeyName;

impl Machine {
    pub(super) fn put_key(&mut self, record: &KeyRecord) -> RuleResult<Answer> {
        if self.state.keys.len() >= limits::KEYS_MAX && !self.state.keys.contains_key(&record.name)
        {
            return refuse(limit("keys", limits::KEYS_MAX as u64));
        }
        self.unindex_key(&record.name);
        let now = self.state.now;
        let stored = StoredKey {
            expires_at: record.expires_in.map(|span| now + span),
            old_until: record.old.as_ref().map(|old| now + old.good_for),
            record: record.clone(),
        };
        self.state.keys.insert(record.name.clone(), stored);
        self.index_key(&record.name);
        Ok(Answer::Done)
    }

    pub(super) fn remove_key(&mut self, name: &KeyName) -> RuleResult<Answer> {
        self.unindex_key(name);
        match self.state.keys.remove(name) {
            Some(_) => Ok(Answer::Done),
            None => refuse(Refusal::NotFound { what: "key" }),
        }
    }

    pub(super) fn index_key(&mut self, name: &KeyName) {
        let Some(stored) = self.state.keys.get(name) else { return };
        for at in stored.deadlines() {
            self.index.deadlines.add_named(at, NamedDeadline::KeyExpires(name.clone()));
        }
    }

    fn unindex_key(&mut self, name: &KeyName) {
        let Some(stored) = self.state.keys.get(name) else { return };
        for at in stored.deadlines() {
            self.index.deadlines.remove_named(at, NamedDeadline::KeyExpires(name.clone()));
        }
    }

    /// Removes a key, or its previous secret, when its time is over.
    pub(super) fn expire_key(&mut self, name: &KeyName) {
        let now = self.state.now;
        let Some(stored) = self.state.keys.get_mut(name) else { return };
        if stored.expires_at.is_some_and(|at| at <= now) {
            self.state.keys.remove(name);
        } else if stored.old_until.is_some_and(|at| at <= now) {
            stored.old_until = None;
            stored.record.old = None;
        }
    }

    /// The API keys created at run time, with their remaining time.
    pub fn keys(&self) -> Vec<KeyRecord> {
        let now = self.state.now;
        let shown = |stored: &StoredKey| {
            let mut record = stored.record.clone();
            record.expires_in = stored.expires_at.map(|at| at.since(now));
            if let (Some(old), Some(until)) = (&mut record.old, stored.old_until) {
                old.good_for = until.since(now);
            }
            record
        };
        self.state.keys.values().map(shown).collect()
    }
}
