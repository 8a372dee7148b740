//! The time limit for the reads of watches. They have no caller that would notice a silent connection.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::tables::Tables;
use crate::error::StoreError;
use crate::limits::WATCH_READ_TIMEOUT_MIN;

/// Twice the time of the last read, so that a slow database soon gets the time that it needs.
pub(super) struct WatchTimeout(Duration);

impl WatchTimeout {
    pub(super) fn new() -> Self {
        WatchTimeout(WATCH_READ_TIMEOUT_MIN)
    }

    /// Giving up a read closes its connection, which also makes room in a pool whose connections are all silent.
    pub(super) async fn run<T>(
        &mut self,
        tables: &impl Tables,
        read: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let began = Instant::now();
        let result = timeout(self.0, read).await;
        self.0 = (2 * began.elapsed()).max(WATCH_READ_TIMEOUT_MIN);
        if result.is_err() {
            tables.check_connections().await;
        }
        result.unwrap_or_else(|_| Err(StoreError::Unavailable("no answer in time".into())))
    }
}
