//! Listening sockets: accepts connections within the configured limits and serves HTTP or the Redis port on them.

mod access_log;
mod admission;
mod connection_tracker;
mod cors;
mod detaching;
mod limits;
mod malformed_requests;
mod monitored_stream;
#[cfg_attr(not(feature = "redis-port"), path = "listen/no_redis.rs")]
mod redis;
mod responder;
mod response_body;
mod shared_socket;
mod stall;
mod startup_responder;
mod unread_body;
mod websocket;

use std::fs::Permissions;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustix::io::Errno;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};
use tokio::task::{unconstrained, yield_now};
use tokio::time::{Instant, timeout};

use crate::app::App;
use crate::certificate_name::CertificateName;
use crate::config::Listen;
use crate::error::overloaded;
use crate::identity::Peer;
use crate::tls::Tls;

use admission::ExceededLimit;
use connection_tracker::ConnectionPermit;
pub(crate) use connection_tracker::{ConnectionTracker, descriptors_for_connections};
use limits::{CLOSE_TIMEOUT, HEAD_BYTES_MAX, HEADERS_MAX, HTTP2_STREAMS_MAX};
use monitored_stream::{ByteStream, MonitoredStream};
pub(crate) use redis::RedisPort;
use responder::Responder;
use shared_socket::{IncomingStream, SharedSocket};
pub(crate) use stall::StallDetector;
use stall::{Presence, STALL_MIN};
pub(crate) use startup_responder::respond_while_starting;

/// Length of the queue of connections that are not accepted yet; the kernel may have a lower limit. After a restart,
/// a thousand clients may connect at once. With the usual 128, most of them would retry after a second, and some
/// would be reset.
const BACKLOG_MAX: u32 = 4096;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, so that the loop does not spin while the system has no descriptors left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// TCP keep-alive: a silent client is probed after this time …
const KEEPALIVE_IDLE: Duration = Duration::from_secs(20);
/// … at this interval …
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// … and disconnected after this many unanswered probes. So a waiter whose machine died leaves the queue after 35 s.
const KEEPALIVE_PROBES_MAX: u32 = 3;

/// A bound address that accepts connections.
pub(crate) struct Listener {
    socket: BoundSocket,
    purpose: Purpose,
    name: String,
    bound_at: Instant,
}

/// The clients of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// HTTP, for all.
    Public,
    /// HTTP, for operators.
    Admin,
    /// Redis lock libraries.
    Redis,
}

enum BoundSocket {
    Tcp(TcpListener),
    // In this order: the file is removed before the socket closes, so that it is never that of the next server.
    Unix { _file: SocketFile, listener: UnixListener },
}

/// The file of a Unix socket. It is removed when the server stops, or does not start.
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // If this fails, the file is gone already, or the next server replaces it.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// What all listeners share.
#[derive(Clone)]
pub(crate) struct ServerContext {
    pub(crate) app: App,
    pub(crate) router: axum::Router,
    pub(crate) redis: Arc<RedisPort>,
    pub(crate) connections: Arc<ConnectionTracker>,
    pub(crate) stalls: Arc<StallDetector>,
    pub(crate) tls: Option<Arc<Tls>>,
    /// Whether operators have a separate listener.
    pub(crate) has_admin_listener: bool,
}

impl Listener {
    pub(crate) async fn bind(at: &Listen, purpose: Purpose) -> io::Result<Self> {
        let bound_at = Instant::now();
        match at {
            Listen::Tcp(address) => {
                let listener = listen(*address)?;
                let name = listener.local_addr()?.to_string();
                Ok(Listener { socket: BoundSocket::Tcp(listener), purpose, name, bound_at })
            }
            Listen::Unix(path) => {
                remove_stale_socket(path).await?;
                let listener = UnixListener::bind(path)?;
                let name = format!("unix:{}", path.display());
                let file = SocketFile(path.clone());
                // As with TCP on loopback, all users can connect, and need a key. The directory can restrict them.
                std::fs::set_permissions(path, Permissions::from_mode(0o666))?;
                Ok(Listener {
                    socket: BoundSocket::Unix { _file: file, listener },
                    purpose,
                    name,
                    bound_at,
                })
            }
        }
    }

    /// The address with its actual port; `None` for a Unix socket.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match &self.socket {
            BoundSocket::Tcp(listener) => listener.local_addr().ok(),
            BoundSocket::Unix { .. } => None,
        }
    }

    /// The address as text, for people.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Accepts connections until the server stops.
    pub(crate) async fn serve(self, context: ServerContext) {
        let stopped = context.app.drain.clone();
        if self.bound_at.elapsed() >= STALL_MIN {
            self.admit_backlog(&context).await;
        }
        let accepting = async {
            loop {
                match self.accept().await {
                    Ok(incoming) => self.admit(&context, incoming, None).await,
                    Err(error) => {
                        handle_accept_error(&error, &context.connections, &self.name).await
                    }
                }
            }
        };
        tokio::select! {
            () = stopped.stopped() => {}
            () = accepting => {}
        }
    }

    async fn accept(&self) -> io::Result<IncomingStream> {
        match &self.socket {
            BoundSocket::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                Ok(IncomingStream::Tcp(stream, address))
            }
            BoundSocket::Unix { listener, .. } => {
                Ok(IncomingStream::Unix(listener.accept().await?.0))
            }
        }
    }

    /// Admits the connections that have waited for a slow start.
    async fn admit_backlog(&self, context: &ServerContext) {
        for _ in 0..BACKLOG_MAX {
            let Some(Ok(incoming)) = unconstrained(self.accept()).now_or_never() else { return };
            self.admit(context, incoming, Some(Instant::now())).await;
        }
    }

    async fn admit(
        &self,
        context: &ServerContext,
        incoming: IncomingStream,
        accepted_late_at: Option<Instant>,
    ) {
        let address = match &incoming {
            IncomingStream::Tcp(_, address) => Some(address.ip().to_canonical()),
            IncomingStream::Unix(_) => None,
        };
        let permit = match context.connections.admit(address) {
            Ok(permit) => permit,
            Err(exceeded) => return reject(context, incoming, self.purpose, exceeded),
        };
        let admin = self.purpose == Purpose::Admin;
        let peer = Peer {
            address,
            certificate: None,
            admin,
            allows_operators: admin || !context.has_admin_listener,
            tls: false,
        };
        let is_full = permit.has_evicted;
        tokio::spawn(serve_incoming(
            context.clone(),
            incoming,
            self.purpose,
            permit,
            peer,
            accepted_late_at,
        ));
        if is_full {
            // Lets the other connection close, and this one read its request, before the next needs room.
            yield_now().await;
        }
    }
}

/// Like [`TcpListener::bind`], but with a longer queue of connections.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // The port can be bound again at once, even while connections of the previous server linger.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG_MAX)
}

/// Removes a socket file that a killed server left: nothing listens on it any more.
async fn remove_stale_socket(path: &Path) -> io::Result<()> {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if !is_socket {
        return Ok(());
    }
    // Other errors, such as a full queue, do not prove that nothing listens. Then binding fails.
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path)
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Without descriptors, closes an idle connection and waits before the next accept.
pub(crate) async fn handle_accept_error(
    error: &io::Error,
    connections: &ConnectionTracker,
    name: &str,
) {
    let errno = error.raw_os_error().map(Errno::from_raw_os_error);
    match errno {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM) => {
            let made_room = connections.close_idlest();
            tracing::warn!(
                event = "descriptors_exhausted",
                door = name,
                made_room,
                error = %error,
                "cannot accept a connection: raise the limit of open files, or free memory"
            );
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
        // The client disconnected before the accept; others are not affected.
        Some(Errno::CONNABORTED | Errno::CONNRESET | Errno::PROTO | Errno::INTR) => {}
        _ => {
            tracing::warn!(
                event = "accept_failed",
                door = name,
                error = %error,
                "cannot accept a connection, trying again"
            );
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
    }
}

/// Responds that there are too many connections. With TLS the connection is closed without a response,
/// which would need a handshake.
fn reject(
    context: &ServerContext,
    incoming: IncomingStream,
    purpose: Purpose,
    ExceededLimit { name, max }: ExceededLimit,
) {
    context.app.metrics.limit_hit(name, max);
    if context.tls.is_some() {
        return;
    }
    let answer = match purpose {
        Purpose::Redis => redis::refusal(format!(
            "the limit {name} of {max} is reached; close unused connections, or try again later"
        )),
        Purpose::Public | Purpose::Admin => responder::error_bytes(&overloaded(name, max)),
    };
    // If the socket does not take it at once, the client gets no response.
    let _ = match incoming {
        IncomingStream::Tcp(stream, _) => stream.try_write(&answer),
        IncomingStream::Unix(stream) => stream.try_write(&answer),
    };
}

/// Serves one connection until it ends.
async fn serve_incoming(
    context: ServerContext,
    incoming: IncomingStream,
    purpose: Purpose,
    permit: ConnectionPermit,
    mut peer: Peer,
    accepted_late_at: Option<Instant>,
) {
    let (tls, local) = match &incoming {
        IncomingStream::Unix(_) => (None, None),
        IncomingStream::Tcp(stream, _) => {
            set_socket_options(stream);
            (context.tls.as_ref(), stream.local_addr().ok())
        }
    };
    let socket = SharedSocket::new(incoming);
    let presence =
        Presence { stalls: context.stalls.clone(), socket: socket.observer(), accepted_late_at };
    let stream: ByteStream = match tls {
        None => Box::new(socket),
        Some(tls) => match accept_tls(tls, socket, &permit, &mut peer).await {
            Some(stream) => stream,
            None => return,
        },
    };
    match purpose {
        Purpose::Redis => redis::serve(&context, stream, permit, peer, presence, local).await,
        Purpose::Public | Purpose::Admin => {
            serve_http(&context, stream, permit, peer, presence).await
        }
    }
}

/// Sends responses without delay, and detects clients that vanished.
pub(crate) fn set_socket_options(stream: &TcpStream) {
    use rustix::net::sockopt;
    // These calls fail only if the connection has just ended, and then serving it fails, too.
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL);
    let _ = sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES_MAX);
}

/// `None` if the handshake fails.
async fn accept_tls(
    tls: &Tls,
    stream: SharedSocket,
    permit: &ConnectionPermit,
    peer: &mut Peer,
) -> Option<ByteStream> {
    let handshake = timeout(HANDSHAKE_TIMEOUT, tls.acceptor().accept(stream));
    let stream = tokio::select! {
        done = handshake => done.ok()?,
        () = permit.state().close_requested() => return None,
    };
    let stream = stream.inspect_err(|error| tls.log_failed_handshake(error, peer.address)).ok()?;
    permit.state().handshake_done();
    let certificates = stream.get_ref().1.peer_certificates();
    peer.certificate =
        certificates.and_then(|chain| chain.first()).map(|der| CertificateName::all_of(der).into());
    peer.tls = true;
    Some(Box::new(stream))
}

/// Serves HTTP/1.1 or 2 until the connection ends or has to close.
async fn serve_http(
    context: &ServerContext,
    stream: ByteStream,
    permit: ConnectionPermit,
    peer: Peer,
    presence: Presence,
) {
    let responder =
        Responder::new(context.app.clone(), context.router.clone(), peer, presence, permit);
    serve_with_hyper(stream, responder.clone()).await;
    if let Some(upgrade) = responder.take_upgrade() {
        websocket::serve(upgrade, &responder).await;
    }
}

async fn serve_with_hyper(stream: ByteStream, responder: Responder) {
    let state = responder.state().clone();
    let stream = TokioIo::new(MonitoredStream::new(stream, state.clone()));
    let builder = http_builder();
    let mut connection = pin!(builder.serve_connection_with_upgrades(stream, responder));
    tokio::select! {
        biased;
        // An error is a lost connection, or an invalid request to which hyper has responded.
        _ = connection.as_mut() => return,
        () = state.closing_begun() => {}
    }
    if !state.may_finish() {
        return;
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        biased;
        _ = connection.as_mut() => return,
        () = state.close_requested() => {}
    }
    if state.may_finish() {
        // A client that does not read its last response in time is disconnected.
        let _ = timeout(CLOSE_TIMEOUT, connection).await;
    }
}

/// The HTTP settings. Three of hyper's options stay off:
///
/// - `header_read_timeout` also runs between requests, so an idle connection would end after `header_timeout`.
///   [`ConnectionTracker::sweep`] has separate limits.
/// - `pipeline_flush` loses the 400 or 431 to a head that cannot be parsed.
/// - `half_close` would keep a waiter in the queue after its client has disconnected.
fn http_builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(HTTP2_STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32);
    builder
}
