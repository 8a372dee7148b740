//! The server's configuration: flags have precedence over the environment, the file and the defaults.

mod duration;
mod error;
mod file;
mod overrides;
mod resolve;
mod restart;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tenure_core::{FormatVersion, KeyName, Prefix, Quota, Role};
use tenure_log::Durability;
use tenure_store::StoreUrl;

pub use duration::parse_duration;
pub use error::ConfigError;
pub use overrides::Overrides;

/// The default configuration file.
pub(crate) const FILE: &str = "/etc/tenure/tenure.toml";

/// The default port.
pub(crate) const PORT: u16 = 7420;

/// The configuration of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The addresses to listen on.
    pub listen: Vec<Listen>,
    /// A separate address for operators.
    pub admin_listen: Option<Listen>,
    /// Whether plain HTTP is allowed beyond loopback.
    pub insecure: bool,
    /// The certificate files; `None` for plain HTTP.
    pub tls: Option<TlsFiles>,
    /// The data directory, as a full path.
    pub data: PathBuf,
    /// Whether another working directory would mean another data directory.
    pub is_data_relative: bool,
    /// The database; `None` for a log in the data directory.
    pub store: Option<StoreUrl>,
    /// The lowest epoch of new tokens, which makes them higher than those of earlier epochs. Set after a migration or
    /// a restored backup.
    pub epoch: Option<u64>,
    /// The highest format version to which a log rises, or the one to which a database is raised.
    pub format_version: Option<FormatVersion>,
    /// The cluster to which this server belongs.
    pub cluster: Option<ClusterConfig>,
    /// The keys of the configuration file.
    pub keys: Vec<KeyConfig>,
    /// A single key in plain text (`--api-key`, environment).
    pub api_key: Option<ApiKey>,
    /// Whether weak keys only cause a warning, as in DoubleDutch.
    pub weak_keys: bool,
    /// The limits of connections.
    pub connections: ConnectionLimits,
    /// How long changes are kept for readers that reconnect.
    pub changes_kept: Duration,
    /// How long incidents are kept; zero: none is recorded.
    pub incidents_kept: Duration,
    /// A longer wait is an incident even if it gets the lock.
    pub long_wait: Duration,
    /// The level and format of the log.
    pub log: LogConfig,
    /// The Redis port.
    pub redis: RedisConfig,
    /// Where changes of rows are published.
    pub zmq: Option<ZmqConfig>,
    /// The settings that request handlers use.
    pub settings: Settings,
    /// Whether the server ends when its standard input does, and ends the sessions that were opened there first.
    pub exit_with_stdin: bool,
    /// The file it came from, if any.
    pub file: Option<PathBuf>,
    /// Paths that the operator should correct, one sentence each.
    pub warnings: Vec<String>,
    /// Flags and environment, which a reload needs.
    pub overrides: Overrides,
}

/// The settings that request handlers use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The server's name (DoubleDutch's `servername`).
    pub name: String,
    /// How long a response may be delayed, unless the request sets its own limit.
    pub hold: Duration,
    /// How long holders may renew after a request to stop that has no time of its own.
    pub drain: Duration,
    /// Delayed responses at once; further requests get 503 `overloaded`.
    pub waiters_max: usize,
    /// Sessions at once; further ones are rejected with 429 `limit`.
    pub sessions_max: usize,
    /// Whether each of several keys gets only a share of a limit.
    pub shares: bool,
    /// Whether the log is on disk.
    pub durability: Durability,
    /// Web origins whose scripts may read responses.
    pub cors_origins: Vec<String>,
    /// Whether browsers get the dashboard at `/`.
    pub dashboard: bool,
    /// The three DoubleDutch routes.
    pub doubledutch: DoubleDutch,
    /// Waits and requests that take longer are logged.
    pub slow: Duration,
    /// Whether every request is logged.
    pub access_log: bool,
    /// Whether the server ends with the program that has started it.
    pub is_short_lived: bool,
}

/// The DoubleDutch routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DoubleDutch {
    /// Whether they are served.
    pub enabled: bool,
    /// Whether `/status` shows session tokens.
    pub status_tokens: bool,
}

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listen {
    /// An IP address and port; port 0: any free one.
    Tcp(SocketAddr),
    /// A Unix socket's path.
    Unix(PathBuf),
}

impl std::fmt::Display for Listen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Listen::Tcp(address) => write!(f, "{address}"),
            Listen::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// Certificate files in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA of client certificates, if clients are asked for one.
    pub client_ca: Option<PathBuf>,
}

/// A configured API key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyConfig {
    /// Its name.
    pub name: KeyName,
    /// SHA-256 of its secret; `None` for a key that only client certificates have.
    pub sha256: Option<[u8; 32]>,
    /// The URI or DNS name of those certificates; `None`: their common name is the name of the key.
    pub certificate: Option<crate::CertificateName>,
    /// Its roles.
    pub roles: Vec<Role>,
    /// The prefixes of names that it may use; empty for all names.
    pub prefixes: Vec<Prefix>,
    /// The longest time to live that it may request.
    pub ttl_max: Option<Duration>,
    /// The limits of its locks, waits and sessions.
    pub quota: Option<Quota>,
    /// Requests per second.
    pub requests_per_second: Option<u32>,
}

/// An empty prefix usually comes from a variable that is not set.
pub(crate) fn empty_prefix_warning(key: &KeyName, prefixes: &[Prefix]) -> Option<String> {
    let has_empty = prefixes.iter().any(|prefix| prefix.as_str().is_empty());
    has_empty.then(|| format!("the key {key} has an empty prefix, so it covers all names"))
}

/// The URL of a database as it was configured. Not shown by `Debug`, because it may contain a password.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreText(pub String);

impl std::fmt::Debug for StoreText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StoreText(…)")
    }
}

/// A node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// The node id.
    pub node: u64,
    /// The address for other nodes.
    pub listen: SocketAddr,
    /// The addresses at which the nodes reach each other, including this one.
    pub peers: BTreeMap<u64, String>,
    /// The secret that all nodes share.
    pub secret: PeerSecret,
    /// The file of that secret, unless it was given itself.
    pub secret_file: Option<PathBuf>,
    /// A second secret that other nodes may have while it is being changed, and its file.
    pub accepted_secret: Option<(PeerSecret, PathBuf)>,
}

/// The port for Redis lock libraries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisConfig {
    /// Its addresses; without any it is off.
    pub listen: Vec<Listen>,
    /// The name of the master for which this server answers as a Sentinel.
    pub sentinel: Option<String>,
    /// Host and port that it names as the master; `None`: those that the client has connected to.
    pub advertise: Option<(String, u16)>,
}

/// A ZeroMQ socket that publishes changes of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZmqConfig {
    /// Its address; port 0: any free one.
    pub bind: SocketAddr,
    /// The tables whose rows are published; empty for all. With `*` at the end, an entry stands for all that begin so.
    pub tables: Vec<String>,
    /// Whether rows are published to their topics; otherwise all of them to the topic of rows without one.
    pub topics: bool,
}

impl ZmqConfig {
    /// Whether the rows of a table are published.
    pub(crate) fn has_table(&self, table: &str) -> bool {
        let is_meant = |entry: &String| match entry.strip_suffix('*') {
            Some(beginning) => table.starts_with(beginning),
            None => entry == table,
        };
        self.tables.is_empty() || self.tables.iter().any(is_meant)
    }
}

/// The secret by which the nodes of a cluster authenticate each other.
#[derive(Clone, PartialEq, Eq)]
pub struct PeerSecret(pub String);

impl std::fmt::Debug for PeerSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PeerSecret(…)")
    }
}

/// An API key in plain text, or its file.
#[derive(Clone, PartialEq, Eq)]
pub enum ApiKey {
    /// The secret itself.
    Given(String),
    /// A file whose first line is the secret.
    File(PathBuf),
}

impl std::fmt::Debug for ApiKey {
    // A key never reaches a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ApiKey::Given(_) => f.write_str("Given(…)"),
            ApiKey::File(path) => write!(f, "File({path:?})"),
        }
    }
}

/// The limits of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Connections at once.
    pub total_max: usize,
    /// Connections of one address at once.
    pub per_address_max: usize,
    /// Whether that limit applies to loopback, too, where proxies and test programs come from. Only if it is
    /// configured explicitly.
    pub loopback_too: bool,
    /// Connections with the wait of a session, in addition to both limits.
    pub session_waits_max: usize,
    /// Time limit for the head of a request.
    pub header_timeout: Duration,
    /// How long a connection may be idle between requests.
    pub idle_timeout: Duration,
}

/// The level and format of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,tenure_log=debug`.
    pub level: String,
    /// The format of log lines.
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text on a terminal, JSON otherwise.
    Auto,
    /// For people.
    Text,
    /// For machines.
    Json,
}
