//! Connects the Redis port with the server's keys, metrics and limits of connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::HeaderMap;
pub(super) use tenure_redis_port::refusal_of_connection as refusal;
use tenure_redis_port::{Client, Port, Reason, Sentinel};
use tokio::time::{Instant, timeout};

use super::connection_tracker::{ConnectionPermit, ConnectionState, InProgress};
use super::monitored_stream::{ByteStream, MonitoredStream};
use super::stall::Presence;
use super::{CLOSE_TIMEOUT, ServerContext};
use crate::app::App;
use crate::config::RedisConfig;
use crate::identity::{Identity, NotIdentified, Peer};

/// What all connections of the Redis port share.
pub(crate) struct RedisPort(Port);

impl RedisPort {
    pub(crate) fn new(app: &App, config: &RedisConfig) -> Self {
        let sentinel = |name| Sentinel { name, advertise: config.advertise.clone() };
        RedisPort(Port::new(app.service.clone(), config.sentinel.clone().map(sentinel)))
    }
}

/// Serves a connection until it ends or has to close.
pub(super) async fn serve(
    context: &ServerContext,
    stream: ByteStream,
    permit: ConnectionPermit,
    peer: Peer,
    presence: Presence,
    local: Option<SocketAddr>,
) {
    let state = permit.state();
    state.mark_pooled();
    // Further commands may be on their way, and must not reset the connection before the client has its last reply.
    state.mark_unread_body();
    let mut stream = MonitoredStream::new(stream, state.clone());
    let mut client =
        RedisClient { app: &context.app, state, peer, presence, local, in_progress: None };
    let mut serving =
        context.redis.0.serve(&mut stream, &mut client, Box::pin(state.closing_begun()));
    tokio::select! {
        biased;
        () = &mut serving => return,
        () = state.close_requested() => {}
    }
    if state.may_finish() {
        // A client that does not read its last reply in time is disconnected.
        let _ = timeout(CLOSE_TIMEOUT, serving).await;
    }
}

struct RedisClient<'a> {
    app: &'a App,
    state: &'a Arc<ConnectionState>,
    peer: Peer,
    presence: Presence,
    local: Option<SocketAddr>,
    in_progress: Option<InProgress>,
}

impl Client for RedisClient<'_> {
    fn identify(&self, secret: Option<&[u8]>) -> Result<Arc<Identity>, NotIdentified> {
        match secret {
            Some(secret) => self.app.keys.identify_secret(secret, &self.peer),
            None => self.app.keys.identify(&HeaderMap::new(), &self.peer),
        }
    }

    fn load_key<'a>(&'a self, secret: &'a [u8]) -> BoxFuture<'a, ()> {
        Box::pin(self.app.load_key(secret))
    }

    fn local_address(&self) -> Option<SocketAddr> {
        self.local
    }

    fn check_presence(&self) -> Option<BoxFuture<'static, io::Result<()>>> {
        self.presence.check(Instant::now())
    }

    fn set_busy(&mut self, is_busy: bool) {
        self.in_progress = is_busy.then(|| self.state.begin_request(false));
    }

    fn count_rejection(&self, reason: Reason) {
        self.app.metrics.redis_rejection(reason.as_str());
    }
}
