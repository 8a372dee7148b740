//! Connects the Redis port with the server's keys, metrics and limits of connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::HeaderMap;
use tenure_core::KeyName;
pub(super) use tenure_redis_port::refusal_of_connection as refusal;
use tenure_redis_port::{AccessLine, Client, Port, Reason, Sentinel, Socket};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::admission::{Demand, ExceededLimit};
use super::connection_tracker::{ConnectionPermit, InProgress, RequestPermit};
use super::limits::CLOSE_TIMEOUT;
use super::monitored_stream::{ByteStream, MonitoredStream};
use super::stall::Presence;
use super::{Listener, Purpose, ServerContext};
use crate::app::App;
use crate::config::RedisConfig;
use crate::identity::{Identity, Limited, NotIdentified, Peer};
use crate::request_kind::RequestKind;

/// What all connections of the Redis port share.
pub(crate) struct RedisPort(Port);

impl RedisPort {
    pub(crate) fn new(app: &App, config: &RedisConfig, listeners: &[Listener]) -> Self {
        let own = listeners.iter().filter(|listener| listener.purpose() == Purpose::Redis);
        let bound = only_address(own.filter_map(Listener::address).collect());
        let bound = bound.map(|at| (at.ip().to_canonical().to_string(), at.port()));
        let sentinel = |name| Sentinel { name, advertise: config.advertise.clone().or(bound) };
        RedisPort(Port::new(app.service.clone(), config.sentinel.clone().map(sentinel)))
    }

    /// Starts what keeps the term, and serves subscriptions and Sentinels.
    pub(crate) fn spawn(self: Arc<Self>, app: App, tasks: &mut JoinSet<()>) {
        tasks.spawn(async move { self.0.run(&app.messages, Box::pin(app.drain.begun())).await });
    }

    /// For a port that was started, before the backend stops.
    pub(crate) async fn leave(&self) {
        self.0.leave().await;
    }
}

/// The address to which all clients connect, if there is just one.
fn only_address(bound: Vec<SocketAddr>) -> Option<SocketAddr> {
    let [address] = bound.try_into().ok()?;
    Some(address).filter(|address| !address.ip().is_unspecified())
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
    let mut client = RedisClient {
        app: &context.app,
        permit: &permit,
        peer,
        local,
        in_progress: None,
        admitted: Default::default(),
    };
    let closed = Box::pin(async {
        state.close_requested().await;
        if state.may_finish() {
            // A client that does not read its last reply in time is disconnected.
            sleep(CLOSE_TIMEOUT).await;
        }
    });
    let closing = Box::pin(state.closing_begun());
    context.redis.0.serve(&mut stream, &mut client, &presence, closing, closed).await;
}

impl Socket for Presence {
    fn check_presence(&self) -> Option<BoxFuture<'static, io::Result<()>>> {
        self.check(Instant::now())
    }

    fn has_ended(&self) -> bool {
        self.socket.has_ended()
    }
}

struct RedisClient<'a> {
    app: &'a App,
    permit: &'a ConnectionPermit,
    peer: Peer,
    local: Option<SocketAddr>,
    in_progress: Option<InProgress>,
    /// One permit covers all commands of a kind that are in progress.
    admitted: [Option<RequestPermit>; RequestKind::COUNT],
}

impl RedisClient<'_> {
    fn admit_as(&mut self, kind: RequestKind, key: &KeyName) -> Result<(), ExceededLimit> {
        if let none @ None = &mut self.admitted[kind as usize] {
            let (key, has_other_keys) = (Some(key.clone()), self.app.has_shares());
            let demand = Demand { kind, key, has_other_keys, per_connection_max: usize::MAX };
            *none = Some(self.permit.admit(demand)?);
        }
        Ok(())
    }
}

impl Client for RedisClient<'_> {
    fn identify(&self, secret: Option<&[u8]>) -> Result<Arc<Identity>, NotIdentified> {
        match secret {
            Some(secret) => self.app.keys.identify_secret(secret, &self.peer),
            None => self.app.keys.identify(&HeaderMap::new(), &self.peer),
        }
    }

    fn admit(
        &mut self,
        key: &KeyName,
        commands: usize,
        is_essential: &dyn Fn() -> bool,
    ) -> Result<(), Limited> {
        if self.app.keys.has_rate(key) && !is_essential() {
            self.app.keys.charge(key, commands)?;
        }
        let admitted = match self.admit_as(RequestKind::New, key) {
            Err(_) if is_essential() => self.admit_as(RequestKind::Essential, key),
            admitted => admitted,
        };
        admitted.map_err(|exceeded| {
            self.permit.report(exceeded, Some(key));
            Limited { limit: exceeded.name, max: exceeded.max, retry_after: Duration::ZERO }
        })
    }

    fn load_key<'a>(&'a self, secret: &'a [u8]) -> BoxFuture<'a, ()> {
        Box::pin(self.app.load_key(secret))
    }

    fn access_line(&self, secret: Option<&[u8]>) -> Option<Box<AccessLine>> {
        let line = || AccessLine::new(self.app.keys.name_of(secret, &self.peer), self.peer.address);
        self.app.settings.access_log.then(line)
    }

    fn local_address(&self) -> Option<SocketAddr> {
        self.local
    }

    fn revoked(&self, identity: Arc<Identity>) -> BoxFuture<'static, ()> {
        let keys = self.app.keys.clone();
        Box::pin(async move { keys.revoked(&identity).await })
    }

    fn set_busy(&mut self, is_busy: bool) {
        self.in_progress = is_busy.then(|| self.permit.state().begin_request(false));
        if !is_busy && std::mem::take(&mut self.admitted).iter().all(Option::is_none) {
            self.permit.touch();
        }
    }

    fn count_rejection(&self, reason: Reason) {
        self.app.metrics.redis_rejection(reason.as_str());
    }
}
