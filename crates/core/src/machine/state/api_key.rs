//! The record of an API key made at run time.

use serde::{Deserialize, Serialize};

use crate::command::{KeyRecord, OldSecret};
use crate::time::Time;

/// An API key with deadlines instead of durations.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredKey {
    pub(crate) record: KeyRecord,
    pub(crate) expires_at: Option<Time>,
    pub(crate) old_until: Option<Time>,
}

impl StoredKey {
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Time> {
        self.expires_at.into_iter().chain(self.old_until)
    }

    pub(crate) fn has_deadline(&self) -> bool {
        self.deadlines().next().is_some()
    }

    /// The key with the time that remains at `now`. `None` if it has expired before.
    pub(crate) fn at(&self, now: Time) -> Option<KeyRecord> {
        if self.expires_at.is_some_and(|at| at < now) {
            return None;
        }
        let old = self.record.old.as_ref().zip(self.old_until.filter(|until| *until >= now));
        Some(KeyRecord {
            expires_in: self.expires_at.map(|at| at.since(now)),
            old: old.map(|(old, until)| OldSecret { good_for: until.since(now), ..*old }),
            ..self.record.clone()
        })
    }
}
