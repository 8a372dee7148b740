//! The order in which idle connections are closed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hashlink::LinkedHashMap;
use tenure_core::KeyName;

use super::ConnectionId;

/// Idle connections by the key of their last request, so that a key that leaks them displaces its own.
#[derive(Default)]
pub(super) struct IdleConnections {
    /// The first of a key has been idle longest. Each has the number of sweeps before that began.
    by_key: BTreeMap<Option<KeyName>, LinkedHashMap<ConnectionId, u64>>,
    count: usize,
}

impl IdleConnections {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Adds a connection, or makes it the last of its key.
    pub(super) fn insert(&mut self, key: &Option<KeyName>, id: ConnectionId, sweeps: u64) {
        let before = self.by_key.entry(key.clone()).or_default().insert(id, sweeps);
        self.count += usize::from(before.is_none());
    }

    pub(super) fn remove(&mut self, key: &Option<KeyName>, id: ConnectionId) {
        let removed = self.by_key.get_mut(key).and_then(|own| own.remove(&id));
        self.count -= usize::from(removed.is_some());
    }

    /// The first of the key that has most, with its number of sweeps.
    pub(super) fn next_to_close(&self) -> Option<(ConnectionId, u64)> {
        let (id, sweeps) = self.by_key.values().min_by_key(|own| Reverse(own.len()))?.front()?;
        Some((*id, *sweeps))
    }

    /// Not part of [`Self::remove`], because each request of a single client would then allocate.
    pub(super) fn forget_unused_keys(&mut self) {
        self.by_key.retain(|_, own| !own.is_empty());
    }
}
