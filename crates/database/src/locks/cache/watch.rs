//! Observes changes of locks that others write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tenure_core::LockName;
use tenure_runtime::Moment;
use tenure_store::{Change, Found, Page, Prefix, Revision, StoreError, Versioned, WatchError};

use crate::context::REQUEST_TIMEOUT;
use crate::dispatcher::Flow;
use crate::error::CallError;
use crate::locks::Locks;
use crate::locks::cache::entry::LockEntry;
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::stored::record::{lock_changes, lock_key, lock_of};

/// How often the task that watches a single lock checks whether there are still waiters.
const WAITERS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Delay before a failed request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Locks {
    /// Stores the new state of a record, and wakes the worker if clients wait here. Waits only if it must read pages.
    pub(crate) async fn observe_record(
        self: &Arc<Self>,
        name: &LockName,
        value: Option<Bytes>,
        revision: Revision,
    ) {
        if self.recognize(name, revision.order()) {
            return;
        }
        let absent = Found::Absent { floor: revision.order() };
        let found = value.map_or(absent, |value| Found::Row(Versioned { value, revision }));
        let started_at = self.context.now();
        let may_be_stale = |snapshot: &RecordSnapshot| {
            self.context.reads_may_be_stale
                && snapshot.order() < revision.order()
                && self.context.now().since(started_at) < REQUEST_TIMEOUT
        };
        loop {
            match self.observed_or_later(name, &found).await {
                Ok(snapshot) if !may_be_stale(&snapshot) => {
                    return drop(self.observe_foreign(name, snapshot));
                }
                Err(CallError::Store(StoreError::Refused(_))) => return,
                _ if self.context.health.is_stopping() => return,
                _ => self.context.sleep(self.context.jitter(RETRY_DELAY)).await,
            }
        }
    }

    /// The state of an observed record, or the current one if a page has been deleted since.
    async fn observed_or_later(
        &self,
        name: &LockName,
        found: &Found,
    ) -> Result<RecordSnapshot, CallError> {
        // All later changes wait for this.
        let flows = &Flow::CATCH_UP.into();
        // An event may have been delayed, so it does not count as a read.
        let (snapshot, absent) = self
            .snapshot_of(flows, name, found, &mut self.known_pages(name), Moment::default())
            .await?;
        if absent.is_empty() { Ok(snapshot) } else { Box::pin(self.read_lock(flows, name)).await }
    }

    /// Watches a single lock as long as clients of this program wait for it.
    pub(crate) fn watch_lock(self: &Arc<Self>, entry: &Arc<LockEntry>) {
        let (locks, entry) = (self.clone(), entry.clone());
        self.context.spawn_until_stopped(async move {
            let key = lock_key(&entry.name);
            let prefix = Prefix::new(key.as_str()).expect("a key is a prefix");
            while locks.keeps_watching(&entry) {
                let page = Page { after: None, limit: 1 };
                let Ok(listed) = locks.context.list(&Flow::LIST.into(), &prefix, page).await else {
                    locks.context.sleep(locks.context.jitter(RETRY_DELAY)).await;
                    continue;
                };
                let changes = locks.context.store.watch(prefix.clone(), listed.cursor);
                locks.follow(&entry, changes).await;
            }
        });
    }

    async fn follow(
        self: &Arc<Self>,
        entry: &Arc<LockEntry>,
        mut changes: BoxStream<'static, Result<Change, WatchError>>,
    ) {
        loop {
            let row = tokio::select! {
                biased;
                row = changes.next() => row,
                () = self.context.sleep(WAITERS_CHECK_INTERVAL) => {
                    if entry.state.lock().waiters.is_empty() { return } else { continue }
                }
            };
            match row {
                Some(Ok(row)) if lock_of(&row.key).as_ref() == Some(&entry.name) => {
                    let value = row.value.as_deref().unwrap_or_default();
                    for change in lock_changes(value) {
                        self.sessions.note_lost_grant(&change);
                    }
                    self.observe_record(&entry.name, row.value, row.revision).await;
                }
                Some(Ok(_)) => {}
                Some(Err(WatchError::Resync)) | None => return,
            }
        }
    }

    /// Whether to continue watching. If not, the next waiter starts a new task.
    fn keeps_watching(&self, entry: &LockEntry) -> bool {
        let mut state = entry.state.lock();
        state.watched = !state.waiters.is_empty();
        state.watched
    }
}
