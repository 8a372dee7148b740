//! Our own server, used as `curl` would use it: a lock with a TTL, without a session.

use serde::Deserialize;

use crate::contender::{Client, Contender};
use crate::error::BenchError;
use crate::http::{Connection, Request, Server, parse};
use crate::options::Options;
use crate::process::Process;

/// A running server of ours.
#[derive(Debug, Clone)]
pub struct Tenure {
    /// Its address and key.
    pub server: Server,
    process: Option<Process>,
}

impl Tenure {
    /// Finds the server of the options.
    pub fn find(options: &Options) -> Result<Self, BenchError> {
        Ok(Self { server: Server::find(options)?, process: options.server_pid.map(Process) })
    }
}

impl Contender for Tenure {
    type Client = TenureClient;

    async fn client(&self, lock: &str) -> Result<TenureClient, BenchError> {
        let connection = self.server.connect().await?;
        Ok(TenureClient {
            connection,
            server: self.server.clone(),
            lock: lock.to_owned(),
            lease: String::new(),
        })
    }

    fn process(&self) -> Option<Process> {
        self.process
    }
}

/// One connection and its lock.
#[derive(Debug)]
pub struct TenureClient {
    connection: Connection,
    server: Server,
    lock: String,
    lease: String,
}

impl TenureClient {
    /// Joins the queue, and does not wait for the response.
    pub(crate) async fn join_queue(&mut self) -> Result<(), BenchError> {
        self.connection.send(acquire_in_turn(&self.server, &self.lock)).await
    }
}

impl Client for TenureClient {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.lease = lease(&self.connection.expect(acquire(&self.server, &self.lock), 200).await?)?;
        Ok(())
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        self.lease =
            lease(&self.connection.expect(acquire_in_turn(&self.server, &self.lock), 200).await?)?;
        Ok(())
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let request = release(&self.server, &self.lock, &self.lease);
        self.connection.expect(request, 200).await.map(drop)
    }
}

/// Requests a lock that is free.
pub fn acquire(server: &Server, lock: &str) -> Request {
    server.post(&format!("/v1/locks/{lock}/acquire"), r#"{"ttl":3600}"#)
}

/// Requests a lock and waits for it in one request, for up to five minutes.
fn acquire_in_turn(server: &Server, lock: &str) -> Request {
    server.post(&format!("/v1/locks/{lock}/acquire"), r#"{"ttl":3600,"wait":300,"hold":300}"#)
}

/// Releases a lock.
pub fn release(server: &Server, lock: &str, lease: &str) -> Request {
    server.post(&format!("/v1/locks/{lock}/release"), format!(r#"{{"lease":"{lease}"}}"#))
}

/// The lease in a grant.
pub fn lease(grant: &[u8]) -> Result<String, BenchError> {
    #[derive(Deserialize)]
    struct Grant {
        lease: String,
    }
    Ok(parse::<Grant>("acquire", grant)?.lease)
}
