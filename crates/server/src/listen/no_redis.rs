//! Takes the place of `redis.rs` in a program without the Redis port, whose configuration cannot have such a listener.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::connection_tracker::ConnectionPermit;
use super::monitored_stream::ByteStream;
use super::stall::Presence;
use super::{Listener, ServerContext};
use crate::app::App;
use crate::config::RedisConfig;
use crate::identity::Peer;

pub(crate) use NoPort as RedisPort;

pub(crate) struct NoPort;

impl NoPort {
    pub(crate) fn new(_: &App, _: &RedisConfig, _: &[Listener]) -> Self {
        NoPort
    }

    pub(crate) fn spawn(self: Arc<Self>, _: App, _: &mut JoinSet<()>) {
        unreachable!("there is no Redis port")
    }

    pub(crate) async fn leave(&self) {
        unreachable!("there is no Redis port")
    }
}

pub(super) fn refusal(_: impl std::fmt::Display) -> Vec<u8> {
    unreachable!("there is no Redis port")
}

pub(super) async fn serve(
    context: &ServerContext,
    _: ByteStream,
    _: ConnectionPermit,
    _: Peer,
    _: Presence,
    _: Option<SocketAddr>,
) {
    let NoPort = *context.redis;
    unreachable!("there is no Redis port")
}
