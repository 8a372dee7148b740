//! The Tenure server: HTTP(S) API, API keys, connection limits, metrics, startup and shutdown.
//!
//! [`serve()`] opens the log or the database, accepts connections and returns an [`Exit`] when the server has
//! stopped. Request handlers use [`App`]; the rights of a request are in its [`Identity`].

mod app;
mod body;
mod config;
pub mod doubledutch;
mod drain;
mod error;
mod files;
mod host;
mod identity;
mod keys;
mod listen;
mod logging;
mod metrics;
mod notify;
mod openapi;
mod opened_sessions;
mod peer_transport;
mod restore;
mod routes;
mod serve;
mod stream;
mod tls;
mod zmq;

pub use app::{App, Shared};
pub use config::{
    ApiKey, ClusterConfig, Config, ConfigError, ConnectionLimits, DoubleDutch, KeyConfig, Listen,
    LogConfig, LogFormat, Overrides, PeerSecret, Settings, StoreText, TlsFiles, ZmqConfig,
    parse_duration,
};
pub use identity::{Forbidden, Identity, Limited, Needs, NotIdentified, Peer, Unauthenticated};
pub use keys::{new_secret, weakness};
pub use logging::print_notices;
pub use restore::{RestoreFailed, check_backup, restore};
pub use routes::router;
pub use serve::{Exit, Service, StartError, check, doubts, serve};
