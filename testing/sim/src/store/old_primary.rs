//! A primary that goes on serving after a replica has taken over.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::SimStore;
use super::table::Table;

/// It has all writes until the failover.
pub(crate) struct OldPrimary {
    store: SimStore,
    table: Arc<Mutex<Table>>,
}

impl OldPrimary {
    /// Must precede the failover.
    pub(crate) fn new(store: &SimStore) -> Self {
        let table = Arc::new(Mutex::new(store.0.table.lock().clone()));
        OldPrimary { store: store.clone(), table }
    }

    /// Each process reaches this primary with this chance, and otherwise the new one.
    pub(crate) fn serve(&self, per_mille: u64) {
        let inner = &self.store.0;
        for driver in inner.drivers.lock().iter().filter_map(Weak::upgrade) {
            let is_served = inner.world.with_rng(|rng| rng.chance(per_mille));
            *driver.old_primary.lock() = is_served.then(|| self.table.clone());
        }
        inner.news.notify_waiters();
    }
}
