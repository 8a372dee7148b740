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

    /// A read that takes too long goes on in the background, because interrupting it would close its connection.
    pub(super) async fn run<D: Tables, T: Send + 'static, F>(
        &mut self,
        shared: &Arc<Shared<D>>,
        read: impl FnOnce(Arc<Shared<D>>) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let mut read = Box::pin(read(shared.clone()));
        let began = Instant::now();
        let result = timeout(self.0, &mut read).await;
        self.0 = (2 * began.elapsed()).max(TIMEOUT_MIN);
        if result.is_err() {
            tokio::spawn(read);
            shared.tables.check_connections().await;
        }
        result.unwrap_or_else(|_| Err(StoreError::Unavailable("no answer in time".into())))
    }
}
