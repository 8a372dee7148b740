//! Settings of a connection, and how it is made.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::Code;
use tenure_core::Note;
use tenure_runtime::Runtime;

use crate::config::{self, ApiKey, Settings, Way};
use crate::error::{ConnectError, Error, Refusal};
use crate::internal::call_kind::CallKind;
use crate::internal::calls::GetInfo;
use crate::internal::client::ClientOptions;
#[cfg(any(feature = "log", feature = "database", feature = "remote"))]
use crate::internal::connection::Connection;
use crate::internal::retry::RetryLimits;
use crate::internal::router::Router;
use crate::internal::thread::{LibraryThread, Running};
use crate::internal::url::{self, Location};
use crate::internal::{Client, ClientHandle, Namespace};
use crate::reachability::Reachability;
use crate::tenure::Tenure;
use crate::text::IntoText;

/// How long the session lives without a keep-alive, unless [`Connect::session_ttl`] sets it.
pub const SESSION_TTL_DEFAULT: Duration = tenure_core::budget::SESSION_TTL_DEFAULT;
/// How long calls are repeated if the backend cannot be reached, unless [`Connect::retry`] sets it.
pub const RETRY_DEFAULT: Duration = Duration::from_secs(10);
/// The default of [`Connect::wait_allowance`].
const WAIT_ALLOWANCE_MIN: Duration = Duration::from_secs(1);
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
    grace: Option<Duration>,
    wait_allowance: Duration,
    note: Option<Result<Note, Refusal>>,
    retry: Option<Duration>,
    key_fault: Option<&'static str>,
    #[cfg_attr(
        not(feature = "remote"),
        allow(dead_code, reason = "there is none without a server")
    )]
    way: Way,
    reachability: Option<Reachability>,
    #[cfg(feature = "simulation")]
    pub(crate) injected_bug: Option<crate::internal::injected_bug::InjectedBug>,
}

impl Connect {
    pub(crate) fn new(url: &str) -> Self {
        Connect {
            url: url.to_owned(),
            given: Settings::default(),
            session_ttl: SESSION_TTL_DEFAULT,
            grace: None,
            wait_allowance: WAIT_ALLOWANCE_MIN,
            note: None,
            retry: None,
            key_fault: None,
            way: Way::default(),
            reachability: None,
            #[cfg(feature = "simulation")]
            injected_bug: None,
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

    /// The time that work has to stop: a grant that cannot be renewed is lost this long before another client can get
    /// the lock. The default is a quarter of the TTL, up to 5 s. At most half of the TTL is used.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// How much longer than its [`wait`](crate::Request::wait) an acquire may take if the backend is slow or away. The
    /// default and the minimum are 1 s.
    pub fn wait_allowance(mut self, allowance: Duration) -> Self {
        self.wait_allowance = allowance.max(WAIT_ALLOWANCE_MIN);
        self
    }

    /// The note that others see with this program's locks. The default is [`config::default_note`].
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
        let target = url::parse(&self.url)?;
        let (thread, runtime) =
            LibraryThread::start().map_err(|error| ConnectError::System(error.to_string()))?;
        let timeout = self.given.connect_timeout.unwrap_or(RETRY_DEFAULT);
        let opening = Box::pin(self.clone().open(runtime.clone(), target.location, timeout));
        let (router, timeout) = Running::start(&*runtime, opening).await??;
        self.start(runtime, Some(thread), router, Namespace::new(target.prefix), timeout).await
    }

    /// Starts a client on an open backend. `timeout`: the default for [`Connect::retry`].
    pub(crate) async fn start(
        self,
        runtime: Arc<dyn Runtime>,
        thread: Option<LibraryThread>,
        router: Arc<Router>,
        namespace: Namespace,
        timeout: Duration,
    ) -> Result<Tenure, ConnectError> {
        self.reachability.iter().for_each(|reachability| reachability.use_clock_of(&runtime));
        let note = self.note.transpose().map_err(Error::Refused)?;
        let options = ClientOptions {
            session_ttl: self.session_ttl,
            grace: self.grace,
            note: note.or_else(|| Note::new(config::default_note()).ok()),
            retry: RetryLimits {
                outage: self.retry.unwrap_or(timeout),
                restart: self.retry.unwrap_or(RESTART_RETRY_DEFAULT.max(timeout)),
                allowance: self.wait_allowance,
            },
            reachability: self.reachability,
            #[cfg(feature = "simulation")]
            injected_bug: self.injected_bug,
        };
        let client = ClientHandle::new(Client::start(runtime, router, namespace, options), thread);
        client
            .call(GetInfo())
            .await
            .map_err(|error| not_found(error, &url::redacted(&self.url)))?;
        Ok(Tenure { client })
    }

    /// Opens the backend, on the library's thread. Returns it with the time limit, which a server's settings may change.
    async fn open(
        self,
        runtime: Arc<dyn Runtime>,
        location: Location,
        #[cfg_attr(
            not(feature = "database"),
            allow(unused_variables, reason = "only a database needs it")
        )]
        timeout: Duration,
    ) -> Result<(Arc<Router>, Duration), ConnectError> {
        #[cfg(any(feature = "log", feature = "database"))]
        use crate::internal::embedded::Embedded;
        self.reachability.iter().for_each(|reachability| reachability.use_clock_of(&runtime));
        let _opening =
            self.reachability.as_ref().map(|tracker| tracker.begin(CallKind::Read, false));
        #[cfg(any(feature = "log", feature = "database"))]
        let alone = |backend| Router::new(runtime.clone(), Connection::Embedded(backend), 1, None);
        match location {
            #[cfg(feature = "log")]
            Location::Memory => Ok((alone(Embedded::log(None).await?), RETRY_DEFAULT)),
            #[cfg(feature = "log")]
            Location::Directory(path) => {
                Ok((alone(Embedded::log(Some(path)).await?), RETRY_DEFAULT))
            }
            #[cfg(not(feature = "log"))]
            Location::Memory | Location::Directory(_) => Err(ConnectError::NotBuiltIn("log")),
            #[cfg(feature = "remote")]
            Location::Servers(servers) => self.open_servers(runtime, servers),
            #[cfg(not(feature = "remote"))]
            Location::Servers(_) => Err(ConnectError::NotBuiltIn("remote")),
            #[cfg(feature = "database")]
            Location::Database(address) if tenure_store::find_driver(address.driver).is_some() => {
                Ok((
                    alone(Embedded::database(runtime.clone(), &address.url, timeout).await?),
                    timeout,
                ))
            }
            Location::Database(address) => Err(ConnectError::NotBuiltIn(address.driver)),
        }
    }

    #[cfg(feature = "remote")]
    fn open_servers(
        &self,
        runtime: Arc<dyn Runtime>,
        servers: Vec<String>,
    ) -> Result<(Arc<Router>, Duration), ConnectError> {
        use crate::config::FoundSettings;
        use crate::internal::http::{Credentials, HttpConnection, HttpSettings, route};
        let settings = Settings { url: Some(servers.join(",")), ..self.given.clone() };
        let given = FoundSettings { settings, way: self.way.clone() };
        let found = config::find_now(given.clone())?;
        route(&found.way)?;
        let (count, timeout) =
            (servers.len(), found.settings.connect_timeout.unwrap_or(RETRY_DEFAULT));
        // One attempt must not take longer than all retries together.
        let connect_max = self.retry.map_or(timeout, |retry| timeout.min(retry));
        let read = move || {
            Credentials::read(config::find_now(given.clone()).map_err(|error| error.to_string())?)
        };
        let settings = HttpSettings::new(runtime.clone(), servers, connect_max, Box::new(read));
        let settings = settings.map_err(ConnectError::Tls)?;
        let first = HttpConnection::new(&settings, 0, 0);
        first.check().map_err(ConnectError::Tls)?;
        let connector =
            move |server, number| Connection::Http(HttpConnection::new(&settings, server, number));
        Ok((
            Router::new(runtime, Connection::Http(first), count, Some(Box::new(connector))),
            timeout,
        ))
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
                "no Tenure server answers at {url}; the URL must have no path, unless a proxy needs one"
            ),
        },
        other => other,
    }
}
