//! Observes the writes of locks by the watch, or else by a list.

use std::sync::Arc;

use futures::FutureExt;
use tenure_core::SubmitError;

use super::{Watcher, everything};
use crate::context::{REQUEST_TIMEOUT, read_error};
use crate::dispatcher::Flow;
use crate::error::CallError;
use crate::locks::stored::record::LOCKS;
use crate::watch_progress::{RETRY_DELAY, stale_reads};

impl Watcher {
    /// Observes all writes of locks that were acknowledged before this call.
    pub(crate) async fn catch_up_on_locks(self: &Arc<Self>) -> Result<(), SubmitError> {
        match self.progress.catch_up().await? {
            true => Ok(()),
            false => self.lock_list.run(self.list_locks().boxed()).await,
        }
    }

    async fn list_locks(self: &Arc<Self>) -> Result<(), SubmitError> {
        match self.context.reads_may_be_stale {
            true => self.read_after_own_write().await.map_err(read_error),
            false => self.read_prefix(LOCKS).await,
        }
    }

    /// Writes the test record, and reads all records until the list includes that write.
    async fn read_after_own_write(self: &Arc<Self>) -> Result<(), CallError> {
        let (started_at, own) = (self.context.now(), self.progress.replace_test_record().await?);
        while self.read_records(Flow::SCAN, &everything()).await? < Some(own) {
            if self.context.now().since(started_at) >= REQUEST_TIMEOUT {
                return Err(stale_reads());
            }
            self.context.sleep(self.context.jitter(RETRY_DELAY)).await;
        }
        Ok(())
    }
}
