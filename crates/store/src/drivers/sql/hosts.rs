//! The servers of one URL, of which one that accepts writes is used.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::future::select_ok;
use futures::stream::FuturesUnordered;

use super::pool::{Connect, ConnectError};
use crate::drivers::options::{self, Tls};
use crate::encryption::Encryption;
use crate::paths::with_full_paths;
use crate::tls_demands;
use crate::url::{BadUrl, StoreUrl};

/// The default database and user.
const DATABASE: &str = "tenure";
/// After this time without an answer, the next host is tried, too. It is well below the time that a command waits for its start.
const NEXT_HOST_DELAY: Duration = Duration::from_secs(2);

/// One server, with the options of its client library.
#[async_trait]
pub(crate) trait Host: Sized + Send + Sync + 'static {
    type Connection: Send + 'static;

    fn new(url: &StoreUrl, settings: &HostSettings<'_>) -> Self;

    /// Connects, and sets nothing that a pooler could pass on to other clients.
    async fn log_in(&self) -> Result<Self::Connection, sqlx::Error>;

    /// Fails unless the server accepts writes.
    async fn check_role(&self, connection: &mut Self::Connection) -> Result<(), ConnectError>;

    /// Connects if the server accepts writes. `timeout` is the time limit for requests.
    async fn connect(&self, timeout: Duration) -> Result<Self::Connection, ConnectError>;

    /// As [`Connect::is_not_primary`].
    fn is_not_primary(error: &sqlx::Error) -> bool;
}

/// The servers of a URL.
#[derive(Clone)]
pub(crate) struct Hosts<H> {
    hosts: Arc<[H]>,
    /// The index of the host that accepted the last connection, and is tried first.
    current: Arc<AtomicUsize>,
    timeout: Duration,
}

/// What a URL says about one server.
pub(crate) struct HostSettings<'a> {
    /// A name or address, or the directory or path of a Unix socket.
    pub(crate) host: &'a str,
    pub(crate) port: Option<u16>,
    pub(crate) user: &'a str,
    pub(crate) password: Option<&'a str>,
    pub(crate) database: &'a str,
    pub(crate) encryption: Encryption,
    pub(crate) tls: &'a Tls,
}

impl<H: Host> Hosts<H> {
    pub(crate) fn of(url: &StoreUrl, timeout: Duration) -> Result<Self, BadUrl> {
        Ok(Hosts { hosts: read_hosts(url)?, current: Arc::default(), timeout })
    }

    /// The host that accepted the last connection.
    #[cfg(feature = "postgres")]
    pub(crate) fn current(&self) -> &H {
        &self.hosts[self.current.load(Ordering::Relaxed)]
    }

    async fn connect_to(&self, index: usize) -> Result<H::Connection, ConnectError> {
        let limit = self.timeout / u32::try_from(self.hosts.len()).unwrap_or(1);
        let late = |_| ConnectError::Timeout(format!("no connection within {limit:?}"));
        let connecting = tokio::time::timeout(limit, self.hosts[index].connect(self.timeout));
        let connection = connecting.await.map_err(late)??;
        self.current.store(index, Ordering::Relaxed);
        Ok(connection)
    }
}

/// A connection without the driver's settings and time limit. Several hosts are tried at once.
pub(crate) async fn connect_for_guard<H: Host>(url: &StoreUrl) -> sqlx::Result<H::Connection> {
    tls_demands::log_unused_authority(url);
    let connected = connect_to_any::<H>(url).await;
    // With `sslmode=allow`, psql tries both ways.
    if connected.is_ok() || url.option("tls") != Some("allow") {
        return connected;
    }
    let mut plain = url.clone();
    plain.options.insert("tls".into(), Encryption::Disabled.as_str().into());
    connect_to_any::<H>(&plain).await.or(connected)
}

async fn connect_to_any<H: Host>(url: &StoreUrl) -> sqlx::Result<H::Connection> {
    let hosts = with_full_paths(url).and_then(|url| read_hosts::<H>(&url));
    let hosts = hosts.map_err(|bad| sqlx::Error::Configuration(bad.into()))?;
    if let [only] = &*hosts {
        return only.log_in().await;
    }
    let mut attempts = Vec::new();
    for host in &*hosts {
        attempts.push(Box::pin(async move {
            let mut connection = host.log_in().await?;
            host.check_role(&mut connection).await.map(|()| connection)
        }));
    }
    match select_ok(attempts).await {
        Ok((connection, _)) => Ok(connection),
        Err(ConnectError::Client(error)) => Err(error),
        Err(ConnectError::Timeout(why) | ConnectError::Unsuitable(why)) => {
            Err(std::io::Error::other(why).into())
        }
    }
}

fn read_hosts<H: Host>(url: &StoreUrl) -> Result<Arc<[H]>, BadUrl> {
    if url.hosts.is_empty() {
        let why = format!("is missing: write `{}://user:password@host/database`", url.driver);
        return Err(BadUrl::Part { part: "the host", why });
    }
    let (encryption, tls) = match url.option("tls").and_then(Encryption::parse) {
        Some(Encryption::Disabled) => (Encryption::Disabled, Tls::default()),
        Some(encryption) => (encryption, options::certificates(url)?),
        None => match options::tls(url)? {
            Some(tls) => (Encryption::Verified, tls),
            None => (Encryption::Preferred, Tls::default()),
        },
    };
    let hosts = url.hosts.iter().map(|(name, port)| {
        let settings = HostSettings {
            host: name,
            port: *port,
            user: url.user.as_deref().unwrap_or(DATABASE),
            password: url.password.as_deref(),
            database: if url.path.is_empty() { DATABASE } else { &url.path },
            encryption,
            tls: &tls,
        };
        H::new(url, &settings)
    });
    Ok(hosts.collect())
}

#[async_trait]
impl<H: Host> Connect for Hosts<H> {
    type Connection = H::Connection;

    async fn connect(&self) -> Result<H::Connection, ConnectError> {
        let mut last_error = ConnectError::Timeout("no host of the URL could be reached".into());
        let first = self.current.load(Ordering::Relaxed);
        let mut untried = (first..self.hosts.len()).chain(0..first);
        let mut attempts = FuturesUnordered::new();
        loop {
            attempts.extend(untried.next().map(|index| self.connect_to(index)));
            match tokio::time::timeout(NEXT_HOST_DELAY, attempts.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error))) => last_error = error,
                Ok(None) => return Err(last_error),
                Err(_) => {}
            }
        }
    }

    fn is_not_primary(error: &sqlx::Error) -> bool {
        H::is_not_primary(error)
    }
}

/// Applies the settings that all client libraries have. Their options have the same methods, but no common trait.
macro_rules! apply_settings {
    ($options:expr, $settings:expr, $authority_from_pem:ident) => {{
        let settings: &crate::drivers::sql::HostSettings<'_> = $settings;
        let mut options = $options
            .username(settings.user)
            .database(settings.database)
            .disable_statement_logging();
        if settings.host.starts_with('/') {
            options = options.socket(settings.host);
        } else {
            options = options.host(settings.host);
        }
        if let Some(password) = settings.password {
            options = options.password(password);
        }
        if let Some(authority) = &settings.tls.authority {
            options = options.$authority_from_pem(authority.clone());
        }
        match &settings.tls.identity {
            Some((certificate, key)) => {
                options.ssl_client_cert_from_pem(certificate).ssl_client_key_from_pem(key)
            }
            None => options,
        }
    }};
}
pub(crate) use apply_settings;
