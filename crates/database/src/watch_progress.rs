//! How far the watch has come, and the wait until it has reported everything that was acknowledged before.
//! `docs/design/database.md` has the rule for each kind of database.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tenure_core::{SubmitError, Unready};
use tenure_store::{
    Capabilities, Change as Row, Cursor, Expected, Found, Key, Position, StoreError, Written,
};
use tokio::sync::watch;

use crate::context::{Context, REQUEST_TIMEOUT, read_error};
use crate::dispatcher::Flow;
use crate::error::CallError;
use crate::options::Scope;
use crate::single_flight::SingleFlight;

/// The key of the record that shows whether the database accepts writes, and whether a watch or list is current.
pub(crate) const TEST_RECORD: &str = "health";
/// Delay before a failed request is repeated.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long the watch may take before the test record is written: if the database pushes one stream, and if the driver reads the
/// changes. These only save writes.
const PUSH_WAIT_MAX: Duration = Duration::from_millis(20);
const POLL_WAIT_MAX: Duration = Duration::from_millis(250);
/// Delay after another coordinator has written the test record first.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_millis(5);

/// How far records have been observed.
#[derive(Clone)]
pub(crate) struct Progress {
    pub(crate) cursor: Cursor,
    /// The highest observed revision of `TEST_RECORD`. A server that writes that record can tell by this when the watch
    /// has reached its write.
    pub(crate) test_revision: Option<u64>,
}

impl Progress {
    pub(crate) fn advance(&mut self, row: Row) {
        self.cursor = row.cursor;
        if row.key.as_str() == TEST_RECORD {
            self.test_revision = self.test_revision.max(Some(row.revision.order()));
        }
    }
}

/// The watcher advances it, and all parts can wait for it.
pub(crate) struct WatchProgress {
    context: Arc<Context>,
    /// `None` during a resync, and without a server.
    pub(crate) current: watch::Sender<Option<Progress>>,
    wait: SingleFlight<Result<bool, SubmitError>>,
}

impl WatchProgress {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        WatchProgress { context, current: watch::Sender::new(None), wait: SingleFlight::new() }
    }

    /// Waits until the watch has reported all writes that were acknowledged before this call. Returns false if there is no
    /// watch, or the driver cannot tell.
    pub(crate) async fn catch_up(&self) -> Result<bool, SubmitError> {
        if self.context.scope == Scope::Own {
            return Ok(false);
        }
        let wait = self.await_watch().map(|it| it.map_err(read_error)).boxed();
        let deadline = self.context.now() + REQUEST_TIMEOUT;
        let result = self.context.runtime.until(deadline, self.wait.run(wait)).await;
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
            let observed = self.current.borrow().as_ref().map(|it| store.position(&it.cursor));
            let flows = &Flow::CATCH_UP.into();
            let cursor = self
                .context
                .dispatcher
                .query(flows, (), |store, ()| async move { store.latest_cursor().await });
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
        let mut progress = self.current.subscribe();
        // The sender is a field of `self`, so the channel stays open.
        drop(progress.wait_for(|progress| progress.as_ref().is_some_and(&is_enough)).await);
    }

    /// Returns the revision of the write.
    pub(crate) async fn replace_test_record(&self) -> Result<u64, CallError> {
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

pub(crate) fn stale_reads() -> CallError {
    CallError::Store(StoreError::Unavailable(
        "its reads keep returning outdated data; check its replication".into(),
    ))
}
