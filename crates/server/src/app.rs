//! The parts of a server that all requests share.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::request::Parts;
use tenure_service::{Backend, Messages, Service};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::config::Settings;
use crate::drain::Drain;
use crate::host::ServerHost;
use crate::identity::{Identity, NotIdentified, Peer};
use crate::keys::{KeyRefresh, Keys};
use crate::metrics::Metrics;
use crate::opened_sessions::OpenedSessions;
use crate::stream::texts::Texts;
use crate::tls::Tls;

/// Backups in progress at once: each has the whole state in memory until its reader has received it.
pub(crate) const BACKUPS_MAX: usize = 1;
/// How long a request with an unknown key waits for a read of the keys.
const KEY_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A cheap handle on the parts of a server.
#[derive(Clone)]
pub struct App(Arc<Shared>);

/// The parts of a server.
pub struct Shared {
    /// The log or the database.
    pub backend: Arc<dyn Backend>,
    /// Carries out requests on the backend.
    pub service: Service,
    /// Passes messages on.
    pub messages: Messages,
    /// The API keys.
    pub keys: Keys,
    /// Whether the server is shutting down.
    pub drain: Drain,
    /// Counters.
    pub metrics: Metrics,
    /// The settings this server was started with.
    pub settings: Settings,
    /// When it was started.
    pub started: Instant,
    tls: Option<Arc<Tls>>,
    key_refresh: KeyRefresh,
    /// Whether other servers may use the same data.
    is_shared: bool,
    pub(crate) texts: Texts,
    /// The sessions that end with this server.
    pub(crate) opened_sessions: OpenedSessions,
    /// Permits for backups in progress.
    pub(crate) backups: Arc<Semaphore>,
}

impl App {
    /// Puts the parts together.
    pub fn new(
        backend: Arc<dyn Backend>,
        keys: Keys,
        drain: Drain,
        metrics: Metrics,
        settings: Settings,
    ) -> Self {
        Self::with_tls(backend, keys, drain, metrics, settings, None)
    }

    /// Puts the parts of an encrypted server together.
    pub(crate) fn with_tls(
        backend: Arc<dyn Backend>,
        keys: Keys,
        drain: Drain,
        metrics: Metrics,
        settings: Settings,
        tls: Option<Arc<Tls>>,
    ) -> Self {
        let started = Instant::now();
        let (messages, texts) = (backend.open_messages(), Texts::default());
        let host = Arc::new(ServerHost::new(&keys, &drain, &metrics, &settings));
        let service = Service::new(backend.clone(), host);
        let backups = Arc::new(Semaphore::new(BACKUPS_MAX));
        App(Arc::new(Shared {
            key_refresh: KeyRefresh::default(),
            is_shared: backend.status().is_shared(),
            backend,
            service,
            messages,
            keys,
            drain,
            metrics,
            settings,
            started,
            tls,
            texts,
            opened_sessions: OpenedSessions::default(),
            backups,
        }))
    }

    /// Seconds until the certificate runs out, if there is one.
    pub(crate) fn tls_expires_in(&self) -> Option<i64> {
        self.tls.as_ref().map(|tls| tls.expires_in())
    }

    /// Whether a key gets only a share of each limit.
    pub(crate) fn has_shares(&self) -> bool {
        self.settings.shares && self.keys.has_several()
    }

    /// The key behind a request, from its `Authorization` header or its connection's client certificate.
    pub fn identify(&self, request: &Parts) -> Result<Arc<Identity>, NotIdentified> {
        let peer = request.extensions.get::<Peer>().unwrap_or(&Peer::UNKNOWN);
        self.keys.identify(&request.headers, peer)
    }

    /// Reads the keys made at run time again. Called after each change of them by a route, and every second, since another
    /// node may have changed them.
    pub async fn refresh_keys(&self) {
        let read = async {
            // While the backend cannot be read, the keys stay as they were last read.
            if let Ok(keys) = self.backend.keys().await {
                self.keys.replace_run_time(keys);
            }
        };
        self.key_refresh.run(read).await;
    }

    /// Reads the keys again if this secret is unknown, because another server may have just created its key.
    pub(crate) async fn load_key(&self, secret: &[u8]) {
        if self.is_shared && !self.keys.has_secret(secret) && self.backend.status().ready {
            // Boxed, so that other requests do not carry its memory. After a timeout the key stays unknown.
            let _ = Box::pin(timeout(KEY_READ_TIMEOUT, self.refresh_keys())).await;
        }
    }
}

impl Deref for App {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}
