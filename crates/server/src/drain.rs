//! Graceful shutdown (drain): waiters get an error and can retry, holders may still renew, then the server stops.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{LockName, Token};
use tenure_service::Backend;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// Time limit for reading the grants, which a server without its database or its majority cannot do.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Grants by their locks and tokens.
pub(crate) type Grants = HashSet<(LockName, Token)>;

/// The state of a server's shutdown. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Drain(Arc<DrainState>);

#[derive(Debug, Default)]
struct DrainState {
    begun: CancellationToken,
    stopped: CancellationToken,
    until: Mutex<Option<Instant>>,
    first_grants: OnceCell<Option<Grants>>,
}

impl Drain {
    /// The state of a server that is not shutting down.
    pub fn new() -> Self {
        Self::default()
    }

    /// Begins the drain: the server is not ready any more, waiters get `503 draining`, and after `within` the server
    /// stops, or earlier if no lock is held. A second call can only shorten the time.
    pub fn begin(&self, within: Duration) {
        let end = Instant::now() + within;
        let mut until = self.0.until.lock();
        *until = Some(until.map_or(end, |earlier| earlier.min(end)));
        self.0.begun.cancel();
    }

    /// Whether the drain has begun.
    pub fn is_draining(&self) -> bool {
        self.0.begun.is_cancelled()
    }

    /// Resolves when the drain has begun. Delayed responses wait for this, too.
    pub async fn begun(&self) {
        self.0.begun.cancelled().await;
    }

    /// When the drain ends at the latest; `None` before it has begun.
    pub fn until(&self) -> Option<Instant> {
        *self.0.until.lock()
    }

    /// The grants that the server stays for. The first call reads them, after the drain has begun.
    pub(crate) async fn first_grants(&self, backend: &dyn Backend) -> &Option<Grants> {
        self.0.first_grants.get_or_init(|| read_grants(backend)).await
    }

    /// Ends the drain at once: connections close after the responses in progress.
    pub fn stop(&self) {
        self.begin(Duration::ZERO);
        self.0.stopped.cancel();
    }

    /// Resolves when connections have to close.
    pub async fn stopped(&self) {
        self.0.stopped.cancelled().await;
    }
}

/// All grants; `None` if they cannot be read.
pub(crate) async fn read_grants(backend: &dyn Backend) -> Option<Grants> {
    let grants = timeout(READ_TIMEOUT, backend.grants()).await.ok()?.ok()?;
    Some(grants.into_iter().map(|grant| (grant.name, grant.token)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_second_drain_only_shortens_the_first() {
        let drain = Drain::new();
        assert!(!drain.is_draining());
        assert_eq!(drain.until(), None);
        let start = Instant::now();
        drain.begin(Duration::from_secs(30));
        drain.begin(Duration::from_secs(60));
        assert_eq!(drain.until(), Some(start + Duration::from_secs(30)));
        drain.begin(Duration::from_secs(5));
        assert_eq!(drain.until(), Some(start + Duration::from_secs(5)));
        drain.begun().await;
        assert!(drain.is_draining());
    }
}
