//! The Redis port: serves Redis lock libraries from Tenure's locks. `docs/reference/redis-port.md` describes it for users.
//!
//! # The way of a command
//!
//! 1. `connection` reads commands (`request`), starts each one at once, and writes the replies in order. The server has
//!    accepted the connection, and is its [`Client`].
//! 2. `session` checks the API key, and answers what concerns only the connection or the node. In `commands`, a command on
//!    keys, a script or the queue of `MULTI` becomes an `Invocation`.
//! 3. It waits for the earlier ones on its keys at this node (`key_order`).
//! 4. `invocation` reads the locks, and runs the command or the `script` on a private copy of them, a `transaction`. The
//!    usual acquire and release take a shortcut.
//! 5. `origin` checks that the enrollment has lasted, and that the client has not given up the command.
//! 6. The changes are written on the condition that the keys are as they were read. Otherwise the invocation reads again.
//!
//! Beside the commands, `channels` wakes waiters at all nodes (`peers`), and `sentinel` sends all clients to one node.

mod access_log;
mod channels;
mod commands;
mod connection;
mod error;
#[cfg(test)]
#[path = "../../server/src/fuzz.rs"]
mod fuzz;
mod glob;
mod invocation;
mod key_order;
mod keys;
mod node;
mod origin;
mod peers;
mod reply;
mod request;
mod scan;
mod script;
mod sentinel;
mod session;
mod subscriptions;
mod transaction;
mod verb;

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use tenure_core::KeyName;
use tenure_roster::Enrollments;
pub use tenure_roster::Sentinel;
use tenure_runtime::SystemRuntime;
use tenure_service::{Identity, Limited, Messages, NotIdentified, Service};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::timeout;

pub use access_log::AccessLine;
use channels::Channels;
pub use error::{Reason, refusal_of_connection};
use key_order::KeyOrder;
use script::Scripts;
use sentinel::SentinelState;

/// Kinds of rejected commands that are logged. A client can invent any number of commands.
const LOGGED_KINDS_MAX: usize = 64;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// What all connections share.
pub struct Port {
    service: Service,
    key_order: KeyOrder,
    /// `None`: no other server has the same locks.
    enrollments: Option<Enrollments>,
    left: Notify,
    sentinel: Option<SentinelState>,
    channels: Channels,
    scripts: Scripts,
    cursors: scan::Cursors,
    connections_opened: AtomicI64,
    logged_kinds: Mutex<HashSet<(Reason, String)>>,
}

/// The server's side of one connection.
pub trait Client: Send {
    /// The API key with this secret; without one, that of the connection's certificate. Called for each command.
    fn identify(&self, secret: Option<&[u8]>) -> Result<Arc<Identity>, NotIdentified>;

    /// Applies the limits of the key and of the server to commands that run together. `is_essential` reads locks, so it is
    /// called only if that matters.
    fn admit(
        &mut self,
        key: &KeyName,
        commands: usize,
        is_essential: &dyn Fn() -> bool,
    ) -> Result<(), Limited>;

    /// Looks for a key that another server has just created. Called before a login.
    fn load_key<'a>(&'a self, secret: &'a [u8]) -> futures::future::BoxFuture<'a, ()>;

    /// The line for a command of the key with this secret, or of the certificate; `None` without an access log.
    fn access_line(&self, secret: Option<&[u8]>) -> Option<Box<AccessLine>>;

    /// The address that the client has connected to; `None` on a Unix socket.
    fn local_address(&self) -> Option<SocketAddr>;

    /// Resolves when an API key is not valid any more.
    fn revoked(&self, identity: Arc<Identity>) -> BoxFuture<'static, ()>;

    /// Called when the first command in progress begins, and when the last one has been answered.
    fn set_busy(&mut self, is_busy: bool);

    /// Counts a command that Redis would have executed.
    fn count_rejection(&self, reason: Reason);
}

/// Shows the end of a connection before all its commands have been read.
pub trait Socket: Sync {
    /// `None` unless the server has stalled; then the future fails if the client has left.
    fn check_presence(&self) -> Option<BoxFuture<'static, io::Result<()>>>;

    /// Whether the client has closed its side.
    fn has_ended(&self) -> bool;
}

/// A connection of any kind.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

impl Port {
    /// A port in front of this service. Must be called within a tokio runtime.
    pub fn new(service: Service, sentinel: Option<Sentinel>) -> Self {
        let (key_order, scripts, cursors, connections_opened, logged_kinds) = Default::default();
        let has_other_nodes = service.backend().status().is_shared();
        let channels = Channels::new(service.clone(), has_other_nodes);
        let runtime = Arc::new(SystemRuntime::current());
        let enrollments =
            has_other_nodes.then(|| Enrollments::new(service.clone(), runtime, sentinel.clone()));
        let sentinel = sentinel.map(SentinelState::new);
        Port {
            service,
            key_order,
            enrollments,
            left: Notify::new(),
            sentinel,
            channels,
            scripts,
            cursors,
            connections_opened,
            logged_kinds,
        }
    }

    /// Must run for as long as the port. `draining` resolves when the server begins to stop.
    pub fn run<'a>(
        &'a self,
        messages: &'a Messages,
        draining: BoxFuture<'a, ()>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let Some(enrollments) = &self.enrollments else {
                return self.channels.run(messages).await;
            };
            let sentinel = self.sentinel.as_ref().map(|it| it.run(enrollments, messages));
            tokio::join!(
                self.channels.run(messages),
                self.stay_enrolled(enrollments, messages, draining),
                OptionFuture::from(sentinel)
            );
        })
    }

    /// Tells the other nodes that this one executes no more commands. Needs [`Self::run`] and the backend.
    pub async fn leave(&self) {
        let Some(enrollments) = &self.enrollments else { return };
        enrollments.leave();
        // Otherwise they wait until its session expires.
        let _ = timeout(LEAVE_TIMEOUT, self.left.notified()).await;
    }

    /// Messages let the other nodes read each change of the roster at once.
    async fn stay_enrolled(
        &self,
        enrollments: &Enrollments,
        messages: &Messages,
        draining: BoxFuture<'_, ()>,
    ) {
        let (sender, mut receiver) = peers::open(messages, "roster", peers::PeerId::random());
        let exchange = async {
            loop {
                tokio::select! {
                    () = enrollments.written() => sender.send(&[]).await,
                    _ = receiver.next() => enrollments.refresh(),
                }
            }
        };
        tokio::select! {
            () = enrollments.run(draining) => sender.send(&[]).await,
            () = exchange => {}
        }
        self.left.notify_one();
    }

    /// Logs the first rejection of each kind, because cache layers hide errors.
    fn log_rejection(&self, reason: Reason, command: &[u8], text: &str) {
        let (sent, command) = (error::shown(command), access_log::shown_word(command));
        let mut kinds = self.logged_kinds.lock();
        if kinds.len() < LOGGED_KINDS_MAX && kinds.insert((reason, command.clone())) {
            let reason = reason.as_str();
            let reply = text.replace(&format!("'{sent}'"), &format!("'{command}'"));
            tracing::warn!(event = "redis_command_rejected", reason, command, reply);
        }
    }
}
