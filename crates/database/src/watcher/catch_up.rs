//! Waits until everything that was acknowledged before has been observed. `docs/design/database.md` has the rule for each kind
//! of database.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tenure_core::{SubmitError, Unready};
use tenure_store::{Capabilities, Expected, Found, Key, Position, StoreError, Written};

use super::{Progress, RETRY_DELAY, TEST_RECORD, Watcher, everything};
use crate::context::{REQUEST_TIMEOUT, read_error};
use crate::error::CallError;
use crate::locks::stored::record::LOCKS;
use crate::options::Scope;
use crate::scheduler::Flow;

/// How long the watch may take before the test record is written: if the database pushes one stream, and if the driver reads the
/// changes. These only save writes.
const PUSH_WAIT_MAX: Duration = Duration::from_millis(20);
const POLL_WAIT_MAX: Duration = Duration::from_millis(250);
/// Delay after another coordinator has written the test record first.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(5);

impl Watcher {
    /// Observes all writes of locks that were acknowledged before this call.
    pub(crate) async fn catch_up_on_locks(self: &Arc<Self>) -> Result<(), SubmitError> {
        match self.catch_up_by_watch().await? {
            true => Ok(()),
            false => self.lock_list.run(self.list_locks().boxed()).await,
        }
    }

    /// Waits until the watch has reported all writes that were acknowledged before this call. Returns false if there is no
    /// watch, or the driver cannot tell.
    pub(crate) async fn catch_up_by_watch(&self) -> Result<bool, SubmitError> {
        if self.context.scope == Scope::Own {
            return Ok(false);
        }
        let wait = self.await_watch().map(|it| it.map_err(read_error)).boxed();
        let deadline = self.context.now() + REQUEST_TIMEOUT;
        let result = self.context.runtime.until(deadline, self.watch_wait.run(wait)).await;
        result.unwrap_or(Err(SubmitError::Unavailable(Unready::StoreDown)))
    }

    async fn await_watch(&self) -> Result<bool, CallError> {
        let (context, store) = (&self.context, &self.context.store);
        let Capabilities { total_order, native_watch, .. } = store.capabilities();
        if context.reads_may_be_stale {
            let own = self.replace_test_record().await?;
            self.await_progress(|progress| progress.test_revision >= Some(own)).await;
            if total_order {
                return Ok(true);
            }
        }
        let Some(latest) = self.latest_position().await? else { return Ok(false) };
        let reached = || self.await_progress(|it| store.position(&it.cursor).includes(&latest));
        let mut wait = if total_order && native_watch { PUSH_WAIT_MAX } else { POLL_WAIT_MAX };
        while context.runtime.until(context.now() + wait, reached()).await.is_none() {
            // The last numbers may belong to no change. Only a later change shows that the watch has passed them.
            self.replace_test_record().await?;
            wait = POLL_WAIT_MAX.max(wait * 2);
        }
        Ok(true)
    }

    /// Accepts no position before that of the watch: the read was stale, or the database has lost writes and a resync follows.
    async fn latest_position(&self) -> Result<Option<Position>, CallError> {
        let store = &self.context.store;
        loop {
            let observed = self.progress.borrow().as_ref().map(|it| store.position(&it.cursor));
            let flows = &Flow::CATCH_UP.into();
            let cursor = self
                .context
                .read(flows, (), |store, ()| async move { store.latest_cursor().await });
            let Some(cursor) = cursor.await? else { return Ok(None) };
            let latest = store.position(&cursor);
            match observed {
                Some(observed) if latest.includes(&observed) => return Ok(Some(latest)),
                Some(_) => self.context.sleep(self.context.jitter(RETRY_DELAY)).await,
                None => self.await_progress(|_| true).await,
            }
        }
    }

    async fn await_progress(&self, is_enough: impl Fn(&Progress) -> bool) {
        let mut progress = self.progress.subscribe();
        // The sender is a field of `self`, so the channel stays open.
        drop(progress.wait_for(|progress| progress.as_ref().is_some_and(&is_enough)).await);
    }

    async fn list_locks(self: &Arc<Self>) -> Result<(), SubmitError> {
        match self.context.reads_may_be_stale {
            true => self.read_after_own_write().await.map_err(read_error),
            false => self.read_prefix(LOCKS).await,
        }
    }

    /// Writes the test record, and reads all records until the list includes that write.
    async fn read_after_own_write(self: &Arc<Self>) -> Result<(), CallError> {
        let (started_at, own) = (self.context.now(), self.replace_test_record().await?);
        while self.read_records(Flow::SCAN, &everything()).await? < Some(own) {
            if self.context.now().since(started_at) >= REQUEST_TIMEOUT {
                return Err(stale_reads());
            }
            self.context.sleep(self.context.jitter(RETRY_DELAY)).await;
        }
        Ok(())
    }

    /// Returns the revision of the write.
    async fn replace_test_record(&self) -> Result<u64, CallError> {
        let flows = &Flow::CATCH_UP.into();
        let (key, started_at) =
            (&Key::new(TEST_RECORD).expect("a word is a key"), self.context.now());
        while self.context.now().since(started_at) < REQUEST_TIMEOUT {
            let expected = match self.context.get(flows, key).await? {
                Found::Row(last) => Expected::Revision(last.revision),
                Found::Absent { .. } => Expected::Absent,
            };
            let value = Some(Bytes::from_static(TEST_RECORD.as_bytes()));
            if let Written::At(own) = self.context.write_once(flows, key, value, expected).await? {
                return Ok(own.order());
            }
            self.context.sleep(self.context.jitter(CONFLICT_RETRY_DELAY)).await;
        }
        Err(stale_reads())
    }
}

fn stale_reads() -> CallError {
    CallError::Store(StoreError::Unavailable(
        "its reads keep returning outdated data; check its replication".into(),
    ))
}
