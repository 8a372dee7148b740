//! A store with faults: a test decides what happens to each write.

use std::sync::Arc;
use std::time::Duration;

use tenure_store::{Interceptor, Key, Request, Store, StoreError, intercept};

/// The fault of a write.
#[derive(Debug, Default)]
pub(crate) struct WriteFault {
    /// The delay before it reaches the database.
    pub(crate) before: Duration,
    /// The delay of the response.
    pub(crate) after: Duration,
    /// Returned instead of writing anything.
    pub(crate) error: Option<StoreError>,
}

/// Wraps `store`, so that each write has the fault that the function returns for its key.
pub(crate) fn with_write_faults(
    store: &Arc<dyn Store>,
    fault: impl Fn(&Key) -> WriteFault + Send + Sync + 'static,
) -> Arc<dyn Store> {
    intercept(store.clone(), Arc::new(WriteFaults(fault)))
}

struct WriteFaults<G>(G);

impl<G: Fn(&Key) -> WriteFault + Send + Sync + 'static> Interceptor for WriteFaults<G> {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        let Request::Write { key, .. } = request else {
            return send().await;
        };
        let WriteFault { before, after, error } = (self.0)(key);
        // Paused clock.
        tokio::time::sleep(before).await;
        if let Some(error) = error {
            return Err(error);
        }
        let written = send().await;
        // Paused clock.
        tokio::time::sleep(after).await;
        written
    }
}
