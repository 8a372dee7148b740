//! Settings of a connection, and how it is made.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::Code;
use tenure_core::Note;

use crate::backend::call::GetInfo;
use crate::backend::{AnyBackend, Namespace};
use crate::client::Client;
use crate::config::{self, ApiKey, Settings, Way};
use crate::connection::Connection;
use crate::error::{ConnectError, Error, Refusal};
use crate::reachability::{CallKind, Reachability};
use crate::retry::RetryLimits;
use crate::retry::rule::RetryRule;
use crate::tenure::Tenure;
use crate::text::IntoText;
use crate::thread::LibraryThread;
use crate::transport::ConnectionOptions;
use crate::url::{self, DatabaseAddress, Location, Target};

/// How long the session lives without a keep-alive, unless [`Connect::session_ttl`] sets it.
pub const SESSION_TTL_DEFAULT: Duration = Duration::from_secs(15);
/// How long calls are repeated if the backend cannot be reached, unless [`Connect::retry`] sets it.
pub const RETRY_DEFAULT: Duration = Duration::from_secs(10);
#[doc(hidden)]
#[deprecated(note = "use `RETRY_DEFAULT`")]
pub const PATIENCE_DEFAULT: Duration = RETRY_DEFAULT;
/// How long a request that may wait without limit, and is not queued yet, is repeated while its server is away: longer
/// than a restart, an upgrade or a move to another machine takes.
const RESTART_RETRY_DEFAULT: Duration = Duration::from_secs(600);

/// Settings of a new connection; see [`Tenure::at`].
#[must_use = "`connect` makes the connection"]
#[derive(Clone)]
pub struct Connect {
    url: String,
    given: Settings,
    session_ttl: Duration,
    note: Option<Result<Note, Refusal>>,
    retry: Option<Duration>,
    key_fault: Option<&'static str>,
    #[cfg_attr(
        not(feature = "remote"),
        allow(dead_code, reason = "there is none without a server")
    )]
    way: Way,
    reachability: Option<Reachability>,
}

impl Connect {
    pub(crate) fn new(url: &str) -> Self {
        Connect {
            url: url.to_owned(),
            given: Settings::default(),
            session_ttl: SESSION_TTL_DEFAULT,
            note: None,
            retry: None,
            key_fault: None,
            way: Way::default(),
            reachability: None,
        }
    }

    /// The API key. The default comes from the environment, a configuration file, or the data directory of a server on
    /// this machine (see [`config`]).
    pub fn api_key(mut self, key: impl AsRef<str>) -> Self {
        let key = ApiKey::parse(key.as_ref());
        self.key_fault = key.as_ref().err().copied();
        self.given.api_key = key.ok();
        self
    }

    /// Settings that the program has found itself, for example from its own flags. Its URL is ignored. A key from
    /// [`config::read_key_file`] is read again when the server refuses it, because keys are rotated while programs run.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.given = settings.or(self.given);
        self
    }

    /// An HTTP forward proxy, `http://host:port`. By default none is used, unless the configuration names one.
    pub fn proxy(mut self, url: impl Into<String>) -> Self {
        self.way.proxy = Some(url.into());
        self
    }

    /// Adds a header to each request, for a proxy in front of the server that requires one. `Authorization` is used for
    /// the API key.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.way.headers.insert(name.into(), value.into());
        self
    }

    /// Records outages in `reachability`, for programs that show people why they wait.
    pub fn reachability(mut self, reachability: &Reachability) -> Self {
        self.reachability = Some(reachability.clone());
        self
    }

    /// A PEM file with the certificate authorities that the server's certificate must be signed by. The default are
    /// those of the system.
    pub fn ca(mut self, file: impl Into<PathBuf>) -> Self {
        self.given.ca = Some(file.into());
        self
    }

    /// PEM files with a client certificate and its private key.
    pub fn client_cert(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.given.cert = Some(cert.into());
        self.given.key = Some(key.into());
        self
    }

    /// How long the session lives without a keep-alive, 100 ms to 366 days. The default is 15 s. The library sends a
    /// keep-alive after each third of it. If this program dies, its locks are free after this time.
    pub fn session_ttl(mut self, ttl: Duration) -> Self {
        self.session_ttl = ttl;
        self
    }

    /// A text that others see with this program's locks. The default is [`config::default_note`].
    pub fn note(mut self, note: impl IntoText<Note>) -> Self {
        self.note = Some(note.into_text().map_err(|why| Refusal::text("note", &why)));
        self
    }

    /// How long a call is repeated if the backend cannot be reached or cannot serve. The default is 10 s, and 10
    /// minutes for a request that may wait without limit, so that it outlasts a restart of the server. A request in a
    /// queue is repeated until its wait is over.
    pub fn retry(mut self, at_most: Duration) -> Self {
        self.retry = Some(at_most);
        self
    }

    /// How long it may take to connect to one server. The default is 10 s.
    pub fn connect_timeout(mut self, at_most: Duration) -> Self {
        self.given.connect_timeout = Some(at_most);
        self
    }

    /// Connects, and checks that the backend answers. The session is opened with the first lock.
    pub async fn connect(self) -> Result<Tenure, ConnectError> {
        if let Some(detail) = self.key_fault {
            return Err(Error::Refused(Refusal::field("api_key", detail)).into());
        }
        let note = match self.note.clone() {
            Some(note) => Some(note.map_err(Error::Refused)?),
            None => Note::new(config::default_note()).ok(),
        };
        let target = url::parse(&self.url)?;
        let (thread, stop, ended) =
            LibraryThread::start().map_err(|error| ConnectError::System(error.to_string()))?;
        let connected = thread.run(self.start(target, note));
        let connection = connected.await.unwrap_or_else(|| Err(closed()))?;
        Ok(Tenure { client: Arc::new(Client::new(connection, thread, stop, ended)) })
    }

    /// Runs on the library's thread.
    fn start(
        self,
        target: Target,
        note: Option<Note>,
    ) -> BoxFuture<'static, Result<Arc<Connection>, ConnectError>> {
        Box::pin(async move {
            let reachability = self.reachability.clone();
            let opening =
                reachability.as_ref().map(|tracker| tracker.begin(CallKind::Calls, false));
            let (backend, outage) = self.open(target.location).await?;
            drop(opening);
            let retry = RetryLimits {
                outage: self.retry.unwrap_or(outage),
                restart: self.retry.unwrap_or(RESTART_RETRY_DEFAULT.max(outage)),
            };
            let options = ConnectionOptions {
                session_ttl: self.session_ttl,
                note,
                retry,
                reachability: self.reachability,
            };
            let connection = Connection::start(backend, Namespace::new(target.prefix), options);
            let info = connection.transport.retry(GetInfo, RetryRule::Repeatable).await;
            let info = info.map_err(Error::of_repeatable);
            info.map_err(|error| not_found(error, &url::redacted(&self.url)))?;
            Ok(connection)
        })
    }

    #[cfg(feature = "log")]
    async fn open_log(directory: Option<PathBuf>) -> Result<AnyBackend, ConnectError> {
        use crate::backend::embedded::Embedded;
        Ok(AnyBackend::Embedded(Embedded::log(directory).await?))
    }

    #[cfg(not(feature = "log"))]
    async fn open_log(_directory: Option<PathBuf>) -> Result<AnyBackend, ConnectError> {
        Err(ConnectError::NotBuiltIn("log"))
    }

    async fn open(&self, location: Location) -> Result<(AnyBackend, Duration), ConnectError> {
        match location {
            Location::Memory => Ok((Self::open_log(None).await?, RETRY_DEFAULT)),
            Location::Directory(path) => Ok((Self::open_log(Some(path)).await?, RETRY_DEFAULT)),
            Location::Servers(servers) => self.open_remote(servers),
            Location::Database(address) => self.open_database(&address).await,
        }
    }

    #[cfg(feature = "remote")]
    fn open_remote(&self, servers: Vec<String>) -> Result<(AnyBackend, Duration), ConnectError> {
        use crate::backend::remote::{Credentials, Remote, route};
        use crate::config::FoundSettings;
        let settings = Settings { url: Some(servers.join(",")), ..self.given.clone() };
        let given = FoundSettings { settings, way: self.way.clone() };
        let found = config::find_now(given.clone())?;
        route(&found.way)?;
        let timeout = found.settings.connect_timeout.unwrap_or(RETRY_DEFAULT);
        // One attempt must not take longer than all retries together.
        let connect_max = self.retry.map_or(timeout, |retry| timeout.min(retry));
        let credentials = move || {
            let found = config::find_now(given.clone()).map_err(|error| error.to_string())?;
            Credentials::read(found)
        };
        let remote = Remote::new(servers, Arc::new(credentials), connect_max);
        Ok((AnyBackend::Remote(remote.map_err(ConnectError::Tls)?), timeout))
    }

    #[cfg(feature = "database")]
    async fn open_database(
        &self,
        address: &DatabaseAddress,
    ) -> Result<(AnyBackend, Duration), ConnectError> {
        use crate::backend::embedded::Embedded;
        if tenure_store::find_driver(address.driver).is_none() {
            return Err(ConnectError::NotBuiltIn(address.driver));
        }
        let timeout = self.given.connect_timeout.unwrap_or(RETRY_DEFAULT);
        let database = Embedded::database(&address.url, timeout).await?;
        Ok((AnyBackend::Embedded(database), timeout))
    }

    #[cfg(not(feature = "database"))]
    async fn open_database(
        &self,
        address: &DatabaseAddress,
    ) -> Result<(AnyBackend, Duration), ConnectError> {
        Err(ConnectError::NotBuiltIn(address.driver))
    }

    #[cfg(not(feature = "remote"))]
    fn open_remote(&self, _servers: Vec<String>) -> Result<(AnyBackend, Duration), ConnectError> {
        Err(ConnectError::NotBuiltIn("remote"))
    }
}

impl fmt::Debug for Connect {
    // The URL may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connect").field("url", &url::redacted(&self.url)).finish_non_exhaustive()
    }
}

/// A server answers the first request with "not found" if the URL contains a wrong path.
fn not_found(error: Error, url: &str) -> Error {
    match error {
        Error::Refused(refusal) if refusal.code == Code::NotFound => Error::NotUnderstood {
            why: format!(
                "no Tenure server answers at {url}; its URL has no path, unless a proxy adds one"
            ),
        },
        other => other,
    }
}

fn closed() -> ConnectError {
    ConnectError::System("the library's thread ended".into())
}
