//! The Redis port: serves Redis lock libraries from Tenure's locks. `docs/redis-port.md` describes it for users.
//!
//! # The way of a command
//!
//! 1. `connection` reads commands (`request`), starts each one at once, and writes the replies in order. The server has
//!    accepted the connection, and is its [`Client`].
//! 2. `session` checks the API key, and answers what concerns only the connection or the node. A command on keys, or a
//!    script, becomes a `Job`.
//! 3. `job` reads the locks, and runs the command or the `script` on a private copy of them, a `transaction`.
//! 4. The difference between the copy and what was read is at most one command of the service. That fails if a lock has
//!    changed since, and then the job begins again. A grant's value never changes, so the condition of this one command
//!    covers all that a script has seen.

mod connection;
mod error;
#[cfg(test)]
#[path = "../../server/src/fuzz.rs"]
mod fuzz;
mod job;
mod keys;
mod node;
mod reply;
mod request;
mod script;
mod session;
mod transaction;
mod verb;

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_service::{Identity, NotIdentified, Service};
use tokio::io::{AsyncRead, AsyncWrite};

pub use error::{Reason, refusal_of_connection};
use script::Scripts;

/// Kinds of rejected commands that are logged. A client can invent any number of commands.
const LOGGED_KINDS_MAX: usize = 64;

/// What all connections share.
pub struct Port {
    service: Service,
    sentinel: Option<Sentinel>,
    scripts: Scripts,
    connections_opened: AtomicI64,
    logged_kinds: Mutex<HashSet<(Reason, String)>>,
}

/// How a node answers as a Sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sentinel {
    /// The name of the master.
    pub name: String,
    /// Host and port of this node; `None`: those that the client has connected to.
    pub advertise: Option<(String, u16)>,
}

/// The server's side of one connection.
pub trait Client: Send {
    /// The API key with this secret; without one, that of the connection's certificate. Called for each command.
    fn identify(&self, secret: Option<&[u8]>) -> Result<Arc<Identity>, NotIdentified>;

    /// Looks for a key that another server has just created. Called before a login.
    fn load_key<'a>(&'a self, secret: &'a [u8]) -> futures::future::BoxFuture<'a, ()>;

    /// The address that the client has connected to; `None` on a Unix socket.
    fn local_address(&self) -> Option<SocketAddr>;

    /// Called after each read. `None` unless the server has stalled; then the future fails if the client has left.
    fn check_presence(&self) -> Option<BoxFuture<'static, io::Result<()>>>;

    /// Called when the first command in progress begins, and when the last one has been answered.
    fn set_busy(&mut self, is_busy: bool);

    /// Counts a command that Redis would have executed.
    fn count_rejection(&self, reason: Reason);
}

/// A connection of any kind.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

impl Port {
    /// A port in front of this service.
    pub fn new(service: Service, sentinel: Option<Sentinel>) -> Self {
        let (scripts, connections_opened, logged_kinds) = Default::default();
        Port { service, sentinel, scripts, connections_opened, logged_kinds }
    }

    /// Logs the first rejection of each kind, because cache layers hide errors.
    fn log_rejection(&self, reason: Reason, command: &[u8], text: &str) {
        let command = error::shown(command).to_uppercase();
        let mut kinds = self.logged_kinds.lock();
        if kinds.len() < LOGGED_KINDS_MAX && kinds.insert((reason, command.clone())) {
            let reason = reason.as_str();
            tracing::warn!(event = "redis_command_rejected", reason, command, reply = text);
        }
    }
}
