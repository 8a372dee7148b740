//! Finds the locks whose records were deleted or rolled back while changes were missed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tenure_core::{LockName, Page, SubmitError, Unready};

use crate::context::read_error;
use crate::dispatcher::Flow;
use crate::locks::Locks;
use crate::locks::views::lists::NAMES_MAX;

/// Delay before a failed read is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Locks {
    /// All records will be observed next.
    pub(crate) fn begin_resync(&self) {
        self.resync.fetch_add(1, Relaxed);
    }

    /// Schedules a read of each known lock that was not seen since [`Self::begin_resync`].
    pub(crate) async fn end_resync(&self) {
        let (all, resync) = (Page::by_name("", "", 0), self.resync.load(Relaxed));
        for (index, name) in self.names_of(&all).enumerate() {
            let of_entry = self.known_entry(&name).map(|entry| entry.state.lock().resync);
            let of_idle = self.index.lock().idle.get(&name).map(|idle| idle.resync);
            if of_entry.max(of_idle) != Some(resync) {
                self.context.maintenance.rereads.set_subject(name, Some(self.context.now()));
            }
            if index % NAMES_MAX == 0 {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Replaces the known state of a lock by that in the database.
    pub(crate) async fn reread(self: &Arc<Self>, name: &LockName) -> Result<(), SubmitError> {
        let flows = &Flow::MAINTENANCE.into();
        // After a failover, the current revision can be lower than the known one.
        if let Some(entry) = self.known_entry(name).filter(|_| !self.context.reads_may_be_stale) {
            self.invalidate(&entry);
        }
        let snapshot = self.read_lock(flows, name).await.map_err(read_error)?;
        self.observe_foreign(name, snapshot);
        Ok(())
    }

    /// For a program without a server, which lists no records: reads again all locks that it has used.
    pub(crate) fn reread_known(self: &Arc<Self>) {
        let locks = self.clone();
        self.context.spawn_until_stopped(async move {
            for entry in locks.known_entries() {
                while let Err(SubmitError::Unavailable(Unready::StoreDown | Unready::Overloaded)) =
                    locks.reread(&entry.name).await
                {
                    locks.context.sleep(locks.context.jitter(RETRY_DELAY)).await;
                }
            }
        });
    }

    /// Whether this revision of a record, or a later one, is known. Notes that the known one was seen.
    pub(crate) fn recognize(&self, name: &LockName, order: u64) -> bool {
        let compare = |known: u64, resync: &mut u32| {
            if known == order {
                *resync = self.resync.load(Relaxed);
            }
            known >= order
        };
        let of_entry = self.known_entry(name).and_then(|entry| {
            let state = &mut *entry.state.lock();
            Some(compare(state.snapshot.as_ref()?.order(), &mut state.resync))
        });
        of_entry.unwrap_or_else(|| {
            let idle = &mut self.index.lock().idle;
            idle.get_mut(name).is_some_and(|idle| compare(idle.order, &mut idle.resync))
        })
    }
}
