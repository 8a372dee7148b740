//! The time limit for the reads of watches. They have no caller that would notice a silent connection.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::tables::{Shared, Tables};
use crate::error::StoreError;

/// The limit, unless the last read was slow.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Twice the time of the last read, so that a slow database soon gets the time that it needs.
pub(super) struct WatchTimeout(Duration);

impl WatchTimeout {
    pub(super) fn new() -> Self {
        WatchTimeout(TIMEOUT_MIN)
    }

    /// The read goes on if it takes too long, or if its watch is dropped. Interrupting it would close its connection.
    pub(super) async fn run<D: Tables, T: Send + 'static, F>(
        &mut self,
        shared: &Arc<Shared<D>>,
        read: impl FnOnce(Arc<Shared<D>>) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let began = Instant::now();
        let result = timeout(self.0, tokio::spawn(read(shared.clone()))).await;
        self.0 = (2 * began.elapsed()).max(TIMEOUT_MIN);
        let Ok(ended) = result else {
            shared.tables.check_connections().await;
            return Err(StoreError::Unavailable("no answer in time".into()));
        };
        ended.map_err(|error| StoreError::Unavailable(error.to_string()))?
    }
}
