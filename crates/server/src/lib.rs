//! The Tenure server: HTTP, API keys, connection limits, metrics, start and shutdown. It has no lock logic: requests are
//! carried out by `tenure-service`.
//!
//! # The life of a server
//!
//! [`serve()`] takes a [`Config`], which `config` has merged from flags, environment and file. [`Service::start`] binds the
//! addresses, opens the log or the database, and puts what all requests share into an [`App`]. A signal begins the drain
//! (`drain.rs`): waiters are sent away, holders may still renew, and then the server stops with an [`Exit`].
//!
//! # The way of a request
//!
//! 1. `listen` accepts a connection, if its `ConnectionTracker` has room for it.
//! 2. hyper reads the requests, or after a handshake `listen/websocket.rs`. Both pass each request to the `Responder`.
//! 3. `routes.rs` finds the handler. It gets an [`Identity`] from `keys`, reads the body strictly (`body`), and calls the
//!    service. `doubledutch` and the dashboard have routes of their own.
//! 4. The response is JSON, text, or a `stream` of events. The `Responder` counts it in `metrics`.
//!
//! `listen/redis.rs` passes connections of the Redis port to `tenure-redis-port`.
//!
//! # How connections end
//!
//! The tracker decides, and the task of the connection acts:
//!
//! | cause | responses in progress |
//! | --- | --- |
//! | the server is not ready, and others may be | are finished; a WebSocket has a few seconds for them |
//! | the connection is idle, or the server stops | have a few seconds |
//! | a head is late, the client does not read, or a new connection needs the room | are dropped |

mod app;
mod body;
mod build_info;
mod certificate_name;
mod config;
pub mod doubledutch;
mod drain;
mod error;
mod files;
#[cfg(test)]
mod fuzz;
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
mod redaction;
mod request_kind;
mod restore;
mod routes;
mod serve;
mod shell;
#[cfg(feature = "short-timers")]
mod short_timers;
mod stream;
mod tls;
mod zmq;

pub use app::{App, Shared};
pub use build_info::set_commit;
pub use certificate_name::CertificateName;
pub use config::{
    ApiKey, ClusterConfig, Config, ConfigError, ConnectionLimits, DoubleDutch, KeyConfig, Listen,
    LogConfig, LogFormat, Overrides, PeerSecret, RedisConfig, Settings, StoreText, TlsFiles,
    ZmqConfig, parse_duration,
};
pub use identity::{Forbidden, Identity, Limited, Needs, NotIdentified, Peer, Unauthenticated};
pub use keys::{new_secret, weakness};
pub use logging::print_notices;
pub use restore::{RestoreFailed, check_backup, restore};
pub use routes::router;
pub use serve::{Exit, Service, StartError, check, serve, warnings};
pub use shell::shell_word;
