//! Redis and Valkey: one script compares the token, remembers it and writes. Redis runs scripts atomically.
//!
//! ```no_run
//! # async fn run(grant: tenure::Grant) -> Result<(), Box<dyn std::error::Error>> {
//! use tenure_guard::redis::Guard;
//!
//! let client = redis::Client::open("redis://127.0.0.1")?;
//! let guard = Guard::new(client.get_multiplexed_async_connection().await?);
//! let (lock, token) = (grant.full_name(), grant.token());
//! guard.write::<()>(lock, token, "SET", "{billing/42}:total", 995).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Marks are as durable as the rest of that Redis. A failover to a replica that lagged behind loses some, and
//! an eviction policy may evict them. A command that fails, for example on a key of the wrong type, leaves
//! its raised mark behind, which shuts out only earlier holders.

use std::sync::LazyLock;

use ::redis::aio::ConnectionLike;
use ::redis::{Client, ErrorKind, FromRedisValue, RedisError, Script, ToRedisArgs};
use async_trait::async_trait;
use futures::future::BoxFuture;
use tenure_store::StoreUrl;

use crate::{Cause, Fenced, LockName, NotAccepted, NotInstalled, Token};

/// The script, for any client; its first lines explain how to call it.
pub const SCRIPT: &str = include_str!("redis/guard.lua");

static GUARD: LazyLock<Script> = LazyLock::new(|| Script::new(SCRIPT));

/// Loads the script into the server and returns its hash, by which any client can call it. A restarted server
/// has forgotten the script; most client libraries then load it again by themselves.
pub fn load(url: &str) -> BoxFuture<'_, Result<String, NotInstalled>> {
    Box::pin(async move {
        let (clients, url) = clients(url).map_err(NotInstalled::Url)?;
        let loaded = async {
            for client in clients {
                let mut connection = client.get_multiplexed_async_connection().await?;
                GUARD.load_async(&mut connection).await?;
            }
            Ok(GUARD.get_hash().to_owned())
        };
        loaded.await.map_err(|error: RedisError| match error.kind() {
            ErrorKind::InvalidClientConfig => NotInstalled::Url(error.into()),
            ErrorKind::AuthenticationFailed => NotInstalled::Refused(error.into()),
            _ if error.code().is_some() => NotInstalled::Refused(error.into()),
            _ => match &url {
                Some(url) => NotInstalled::Unavailable(error.into()).with_tls_advice(url),
                None => NotInstalled::Unavailable(error.into()),
            },
        })
    })
}

/// Also returns the parsed URL, unless it is that of a Unix socket.
fn clients(url: &str) -> Result<(Vec<Client>, Option<StoreUrl>), Cause> {
    // Only the client library has URLs for Unix sockets.
    if url.split_once(':').is_some_and(|(scheme, _)| scheme.ends_with("unix")) {
        return Ok((vec![Client::open(url)?], None));
    }
    let url = StoreUrl::for_guard(url)?;
    if url.driver != "redis" || url.hosts.is_empty() {
        return Err("the URL must begin with redis:// or rediss://".into());
    }
    Ok((tenure_store::redis_clients(&url)?, Some(url)))
}

/// Writes to Redis if the token of the lock is not stale.
#[derive(Clone, Debug)]
pub struct Guard<C> {
    connection: C,
}

impl<C: ConnectionLike + Clone + Send + Sync> Guard<C> {
    /// Uses this connection, which may be one to a Redis Cluster.
    pub fn new(connection: C) -> Self {
        Guard { connection }
    }

    /// Runs one command on one key if the token is not stale: `command key arguments…`.
    ///
    /// In a Redis Cluster the key must be in the same slot as the lock's mark: begin it with the name of the
    /// lock in braces.
    pub async fn write<V: FromRedisValue>(
        &self,
        lock: &LockName,
        token: Token,
        command: &str,
        key: &str,
        arguments: impl ToRedisArgs,
    ) -> Result<V, NotAccepted> {
        let mut call = GUARD.key(mark_key(lock));
        call.key(key).arg(token.get()).arg(command).arg(arguments);
        let answer = call.invoke_async(&mut self.connection.clone()).await;
        answer.map_err(|error| not_accepted(lock, token, error))
    }
}

#[async_trait]
impl<C: ConnectionLike + Clone + Send + Sync> Fenced for Guard<C> {
    async fn accept(&self, lock: &LockName, token: Token) -> Result<(), NotAccepted> {
        let mut call = GUARD.key(mark_key(lock));
        let answer = call.arg(token.get()).invoke_async(&mut self.connection.clone()).await;
        answer.map_err(|error| not_accepted(lock, token, error))
    }
}

fn mark_key(lock: &LockName) -> String {
    format!("tenure:mark:{{{lock}}}")
}

fn not_accepted(lock: &LockName, token: Token, error: RedisError) -> NotAccepted {
    match error.code() {
        Some("STALE") => NotAccepted::stale(lock, token),
        // An error code means that the server did not execute the command.
        Some(_) => NotAccepted::Unavailable(error.into()),
        None => NotAccepted::Unknown(error.into()),
    }
}
