//! The TCP connections to one server, and the credentials that they use. Keys and certificates are replaced while a
//! program runs, so their files are read again when a server rejects them or a connection fails.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder};
use tenure_runtime::Runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::dns::Resolver;
use super::limits::PING_INTERVAL;
use super::websocket::{WebSocket, WebSocketSlot};
use super::{Credentials, HttpCall, unsent};
use crate::internal::call_kind::CallKind;
use crate::internal::thread::Running;
use crate::internal::{Failure, logging};

/// Plain requests at once, in the order of [`Pool`]. Besides one wait for each session, the sum is less than a server
/// allows one address by default (256).
const REQUESTS_MAX: [usize; 6] = [16, 16, 48, 96, 32, Semaphore::MAX_PERMITS];
/// Longest life of an unused connection. It is below the server's 75 s, so that the client closes it first.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Reads the credentials from their files.
type ReadCredentials = dyn Fn() -> Result<Credentials, String> + Send + Sync;

/// What the connections to all servers of a URL have in common.
pub(crate) struct HttpSettings {
    pub(super) runtime: Arc<dyn Runtime>,
    servers: Vec<String>,
    /// The longest time to make one connection.
    connect_max: Duration,
    resolver: Resolver,
    read: Box<ReadCredentials>,
    credentials: Mutex<Arc<Credentials>>,
    /// Held while the files are read again.
    reading: tokio::sync::Mutex<()>,
}

/// Each kind of plain request has its own connections, so that no kind waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pool {
    Calls,
    Endings,
    /// Reads and large writes, which can take long.
    Transfers,
    /// Calls with delayed responses.
    Holds,
    Renewals,
    SessionWaits,
    /// For HTTP/1.1, the only version from which a connection can become a WebSocket.
    Upgrades,
}

/// The connections to one server with one set of credentials.
pub(super) struct Pools {
    pub(super) settings: Arc<HttpSettings>,
    server: usize,
    number: u64,
    credentials: Arc<Credentials>,
    clients: Mutex<[Option<Result<Client, String>>; 7]>,
    permits: [Arc<Semaphore>; 6],
    websocket: WebSocketSlot,
}

impl HttpSettings {
    pub(crate) fn new(
        runtime: Arc<dyn Runtime>,
        servers: Vec<String>,
        connect_max: Duration,
        read: Box<ReadCredentials>,
    ) -> Result<Arc<Self>, String> {
        let (credentials, resolver) =
            (Mutex::new(Arc::new(read()?)), Resolver::new(runtime.clone()));
        let reading = tokio::sync::Mutex::default();
        Ok(Arc::new(HttpSettings {
            runtime,
            servers,
            connect_max,
            resolver,
            read,
            credentials,
            reading,
        }))
    }

    fn is_encrypted(&self) -> bool {
        self.servers.iter().any(|server| server.starts_with("https:"))
    }

    fn client(&self, credentials: &Credentials, pool: Pool, number: u64) -> Result<Client, String> {
        let builder = Client::builder()
            // Another crate can enable features of reqwest that change these defaults. Native TLS cannot use the client's
            // certificate, and a proxy that compresses delays streams and weakens the `ETag` of a row.
            .tls_backend_rustls()
            .no_brotli()
            .no_deflate()
            .no_gzip()
            .no_zstd()
            .user_agent(concat!("tenure/", env!("CARGO_PKG_VERSION")))
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .dns_resolver(self.resolver.for_connection(number))
            .connect_timeout(self.connect_max)
            .tcp_nodelay(true)
            .pool_idle_timeout(IDLE_MAX)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_INTERVAL);
        let builder = if pool == Pool::Upgrades { builder.http1_only() } else { builder };
        let client = credentials.apply(builder, self.is_encrypted())?.build();
        client.map_err(|error| credentials.unfit(&error))
    }

    /// Reads the files, and keeps their credentials if they are new and can be used.
    fn read_again(&self) -> Result<(), String> {
        let credentials = (self.read)()?;
        if credentials != **self.credentials.lock() {
            self.client(&credentials, Pool::Calls, 0)?;
            *self.credentials.lock() = Arc::new(credentials);
        }
        Ok(())
    }
}

impl Pools {
    pub(super) fn new(settings: &Arc<HttpSettings>, server: usize, number: u64) -> Arc<Self> {
        Arc::new(Pools {
            settings: settings.clone(),
            server,
            number,
            credentials: settings.credentials.lock().clone(),
            clients: Default::default(),
            permits: REQUESTS_MAX.map(Semaphore::new).map(Arc::new),
            websocket: WebSocketSlot::default(),
        })
    }

    /// The server's URL.
    pub(super) fn server(&self) -> &str {
        &self.settings.servers[self.server]
    }

    /// Other pools, if the credentials have been replaced since these were made.
    pub(super) async fn with_new_credentials(&self) -> Option<Arc<Self>> {
        let are_replaced = || !Arc::ptr_eq(&self.settings.credentials.lock(), &self.credentials);
        let _one_at_a_time = self.settings.reading.lock().await;
        if !are_replaced() {
            let settings = self.settings.clone();
            // The disk may be slow, and keep-alives run on the runtime's thread.
            let read = async { tokio::task::spawn_blocking(move || settings.read_again()).await };
            if let Ok(Ok(Err(why))) = Running::start(&*self.settings.runtime, read).await {
                logging::log(move || tracing::warn!(event = "credentials_unreadable", %why));
            }
        }
        are_replaced().then(|| Pools::new(&self.settings, self.server, self.number))
    }

    /// The WebSocket for a call, which is opened if necessary. `None`: the call has to do without it.
    pub(super) async fn websocket(self: &Arc<Self>, kind: CallKind) -> Option<Arc<WebSocket>> {
        self.websocket.get(self, kind).await
    }

    /// The pool for a plain request, with a permit. A request that may wait does not wait for one of [`Pool::Holds`].
    pub(super) async fn permit(
        &self,
        kind: CallKind,
        hold: Duration,
    ) -> (Pool, OwnedSemaphorePermit) {
        if !hold.is_zero()
            && kind != CallKind::SessionWait
            && let Ok(permit) = self.permits[Pool::Holds as usize].clone().try_acquire_owned()
        {
            return (Pool::Holds, permit);
        }
        let pool = match kind {
            CallKind::Renewal => Pool::Renewals,
            CallKind::Ending => Pool::Endings,
            CallKind::SessionWait => Pool::SessionWaits,
            CallKind::Read | CallKind::Upload | CallKind::Comparison => Pool::Transfers,
            CallKind::Repeatable | CallKind::AtMostOnce => Pool::Calls,
        };
        let permit = self.permits[pool as usize].clone().acquire_owned().await;
        (pool, permit.expect("the semaphore is never closed"))
    }

    /// Requests in flight and the WebSocket keep theirs.
    pub(super) fn drop_plain_connections(&self) {
        *self.clients.lock() = Default::default();
    }

    pub(super) fn client(&self, pool: Pool) -> Result<Client, String> {
        let pool = match pool {
            // Without TLS, all connections begin with HTTP/1.1.
            Pool::Upgrades if !self.settings.is_encrypted() => Pool::Calls,
            // These differ only in their permits.
            Pool::Endings | Pool::Transfers => Pool::Calls,
            Pool::SessionWaits => Pool::Holds,
            pool => pool,
        };
        let make = || self.settings.client(&self.credentials, pool, self.number);
        self.clients.lock()[pool as usize].get_or_insert_with(make).clone()
    }

    /// The plain request for a call, with the key.
    pub(super) fn request(&self, pool: Pool, call: &HttpCall) -> Result<RequestBuilder, Failure> {
        let client = self.client(pool).map_err(unsent::of_settings)?;
        let mut request =
            client.request(call.method.clone(), format!("{}{}", self.server(), call.path));
        if let Some(key) = &self.credentials.api_key {
            request = request.bearer_auth(key.secret());
        }
        for (name, value) in &call.headers {
            // As bytes, because the value may be UTF-8.
            request = request.header(*name, value.as_bytes());
        }
        if let Some(body) = &call.body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.clone());
        }
        Ok(request)
    }

    /// Adds the file of a rejected key: it may be the wrong one.
    pub(super) fn naming_the_key(&self, mut failure: Failure) -> Failure {
        let file = self.credentials.api_key.as_ref().and_then(|key| key.file());
        if let (true, Failure::Refused(refusal), Some(file)) =
            (failure.is_of_key(), &mut failure, file)
        {
            refusal.detail = format!("{}; the key is that in {}", refusal.detail, file.display());
        }
        failure
    }
}
