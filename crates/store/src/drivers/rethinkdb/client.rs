//! Runs queries with time limits at one server of the URL, and moves to the next after a failure. Any server forwards
//! a query to the primary replica. No query is sent twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::connection::{Query, ReqlConnection, Socket, Transport};
use super::error::ReqlError;
use super::login;
use super::queries::Queries;
use crate::drivers::silence::{SILENT, SilenceDetector};
use crate::drivers::single_flight::SingleFlight;
use crate::drivers::{options, tls_config};
use crate::{BadUrl, StoreUrl};

/// The default port for clients.
pub(super) const PORT: u16 = 28015;
/// Interval between checks of the connection while a changefeed is silent.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A server that expects TLS stays silent. The error must come before callers give up.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Short, because the client does most of the work of a login.
const RECONNECT_DELAY_MAX: Duration = Duration::from_millis(200);

pub(super) struct Client {
    pub(super) queries: Queries,
    pub(super) timeout: Duration,
    servers: Arc<Servers>,
    connection: SingleFlight<Arc<ReqlConnection>, ReqlError>,
    silence: SilenceDetector,
}

/// The results of a query, which are read in batches.
pub(super) struct Results {
    client: Arc<Client>,
    connection: Arc<ReqlConnection>,
    connection_number: u64,
    query: Query,
}

impl Client {
    pub(super) fn new(url: &StoreUrl) -> Result<Self, BadUrl> {
        if url.hosts.is_empty() {
            let why = "is missing: write rethinkdb://HOST/DATABASE".into();
            return Err(BadUrl::Part { part: "the host", why });
        }
        let tls = options::tls(url)?.as_ref().map(tls_config::client_config).transpose()?;
        let tls = tls.map(|config| TlsConnector::from(Arc::new(config)));
        let queries = Queries::new(&url.path)?;
        let timeout = options::timeout(url)?;
        Ok(Client {
            queries,
            timeout,
            silence: SilenceDetector::new(timeout),
            servers: Arc::new(Servers { url: url.clone(), tls, next: AtomicUsize::new(0) }),
            connection: SingleFlight::new().with_delay_max(RECONNECT_DELAY_MAX),
        })
    }

    /// Runs a query that has one result.
    pub(super) async fn run<T: DeserializeOwned>(
        self: &Arc<Self>,
        term: &Value,
    ) -> Result<T, ReqlError> {
        let result = self.start(term, &json!({})).await?.next_batch().await?.pop();
        result.ok_or_else(|| {
            ReqlError::Unknown("the response of RethinkDB has no result: see its log".into())
        })
    }

    /// Runs a write, and returns whether it has changed a document.
    pub(super) async fn write(self: &Arc<Self>, term: &Value) -> Result<bool, ReqlError> {
        let counts: Value = self.run(term).await?;
        if counts["errors"] != 0 {
            return Err(ReqlError::Unknown(format!("the write failed: {}", counts["first_error"])));
        }
        Ok(["inserted", "replaced", "deleted"].iter().any(|kind| counts[kind].as_u64() > Some(0)))
    }

    /// Starts a changefeed, and returns when it reports all later writes.
    pub(super) async fn start_changefeed(
        self: &Arc<Self>,
        term: &Value,
    ) -> Result<Results, ReqlError> {
        let mut changefeed = self.start(term, &json!({})).await?;
        // The server responds at once. Writes in this batch were executed before now.
        changefeed.next_batch::<Value>().await?;
        Ok(changefeed)
    }

    /// Connects if necessary. The query is sent when its first results are read.
    pub(super) async fn start(
        self: &Arc<Self>,
        term: &Value,
        options: &Value,
    ) -> Result<Results, ReqlError> {
        let connect = || self.servers.clone().connect(self.timeout);
        let (mut connection_number, mut connection) = self.connection.get(connect).await?;
        if connection.is_closed() {
            self.connection.invalidate(connection_number);
            (connection_number, connection) = self.connection.get(connect).await?;
        }
        let query = connection.query(term, options);
        Ok(Results { client: self.clone(), connection, connection_number, query })
    }

    /// Replaces the connection if it is silent.
    pub(super) async fn check_connection(&self) {
        let connect = || self.servers.clone().connect(self.timeout);
        // Without a connection, it is being replaced already.
        let Some(Ok((number, connection))) = self.connection.get(connect).now_or_never() else {
            return;
        };
        let replace = async |_| self.connection.invalidate(number);
        self.silence.check(self.ping(number, &connection), connect(), replace).await;
    }

    async fn ping(&self, number: u64, connection: &Arc<ReqlConnection>) -> Result<(), ReqlError> {
        let mut ping = connection.query(&json!(true), &json!({}));
        self.supervise(number, ping.next_batch::<bool>()).await.map(drop)
    }

    /// Applies the time limit, and leaves a server that does not respond or has lost contact with the others.
    async fn supervise<T>(
        &self,
        connection_number: u64,
        response: impl Future<Output = Result<T, ReqlError>>,
    ) -> Result<T, ReqlError> {
        let Ok(response) = timeout(self.timeout, self.silence.unless_silent(response)).await else {
            self.connection.invalidate(connection_number);
            return Err(ReqlError::Unknown(format!("no response within {:?}", self.timeout)));
        };
        let response = response.ok_or_else(|| ReqlError::Unknown(SILENT.into()))?;
        let lacks_primary = |error: &ReqlError| error.is_failure_with("primary replica");
        if self.servers.url.hosts.len() > 1 && response.as_ref().is_err_and(lacks_primary) {
            self.connection.invalidate(connection_number);
        }
        response
    }
}

impl Results {
    pub(super) fn is_complete(&self) -> bool {
        self.query.is_complete()
    }

    /// The next results, within the time limit of a request.
    pub(super) async fn next_batch<T: DeserializeOwned>(&mut self) -> Result<Vec<T>, ReqlError> {
        self.client.supervise(self.connection_number, self.query.next_batch()).await
    }

    /// Waits for the next results as long as the server responds to other queries.
    pub(super) async fn wait_for_batch<T: DeserializeOwned>(
        &mut self,
    ) -> Result<Vec<T>, ReqlError> {
        let pings = async {
            loop {
                sleep(PING_INTERVAL).await;
                self.client.ping(self.connection_number, &self.connection).await?;
            }
        };
        tokio::select! {
            batch = self.client.silence.unless_silent(self.query.next_batch()) => {
                batch.ok_or_else(|| ReqlError::Unknown(SILENT.into()))?
            }
            failure = pings => failure,
        }
    }
}

/// What is needed to connect.
struct Servers {
    url: StoreUrl,
    tls: Option<TlsConnector>,
    /// Counts attempts, so that each goes to the next host.
    next: AtomicUsize,
}

impl Servers {
    /// Tries each server once, with an equal part of the time.
    async fn connect(
        self: Arc<Self>,
        time_limit: Duration,
    ) -> Result<Arc<ReqlConnection>, ReqlError> {
        let hosts = &self.url.hosts;
        let each = time_limit.div_f64(hosts.len() as f64).min(HANDSHAKE_MAX);
        let mut failures = Vec::new();
        for _ in hosts {
            let (host, port) = &hosts[self.next.fetch_add(1, Ordering::Relaxed) % hosts.len()];
            let port = port.unwrap_or(PORT);
            match timeout(each, self.connect_to(host, port)).await {
                Ok(Err(ReqlError::NotSent(why))) => failures.push(format!("{host}:{port}: {why}")),
                Err(_) => failures.push(format!(
                    "{host}:{port}: no handshake within {each:.1?}: check the port and the option `tls`"
                )),
                Ok(connection) => return connection.map(Arc::new),
            }
        }
        Err(ReqlError::NotSent(failures.join("; ")))
    }

    async fn connect_to(&self, host: &str, port: u16) -> Result<ReqlConnection, ReqlError> {
        let transport = self.open_transport(host, port).await;
        let transport = transport.map_err(ReqlError::from_handshake)?;
        let mut socket = Socket::new(transport);
        let user = self.url.user.as_deref().filter(|user| !user.is_empty()).unwrap_or("admin");
        login::log_in(&mut socket, user, self.url.password.as_deref().unwrap_or_default()).await?;
        Ok(ReqlConnection::new(socket))
    }

    async fn open_transport(&self, host: &str, port: u16) -> std::io::Result<Box<dyn Transport>> {
        let tcp = TcpStream::connect((host, port)).await?;
        tcp.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(tcp)) };
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        Ok(Box::new(tls.connect(name, tcp).await?))
    }
}
