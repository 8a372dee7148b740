//! Outages: this server is not ready, and its clients may find another one that is.
//!
//! A client behind a load balancer reaches another server only on a new connection, and a waiting client sends nothing
//! until it has a response. So during an outage the service ends the responses that it delays, and the server closes its
//! connections. Requests are still passed to the backend: with a full disk it renews and releases.
//!
//! An election is not an outage, because a node stays ready for some seconds without a leader. A single node has no
//! outages: its waiters are best served by the connection that they have.

use std::future::pending;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::Unready;

use crate::error::Error;
use crate::service::Service;

/// Delay of the response to a request that begins to wait during an outage, such as an upgrade on a full disk. Its client
/// repeats it at once.
const REPEAT_DELAY: Duration = Duration::from_secs(1);

impl Service {
    /// The reason of the current outage, if there is one.
    pub fn outage(&self) -> Option<Unready> {
        let status = self.backend.status();
        status.reason.filter(|_| status.is_shared())
    }

    /// Resolves when this node gets no more changes from its cluster, so that readers must continue at another node. With
    /// a full disk the feed still works, and over a database it resumes by itself.
    pub fn cut_off(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.outage_begun(|reason| reason == Unready::NoQuorum))
    }

    /// An error if a new stream would end at once: the server shuts down, or is [cut off](Self::cut_off).
    pub fn refuse_stream(&self) -> Result<(), Error> {
        self.refuse_while_draining()?;
        match self.outage() {
            Some(Unready::NoQuorum) => Err(Error::unavailable(Unready::NoQuorum)),
            _ => Ok(()),
        }
    }

    /// Resolves when a waiting client should repeat its request at another server.
    pub(crate) async fn waiter_must_move(&self) {
        if !self.host.clients_reconnect() {
            return pending().await;
        }
        if self.outage().is_some() {
            self.runtime.sleep(REPEAT_DELAY).await;
        }
        self.outage_begun(|_| true).await;
    }

    /// Resolves as soon as there is an outage with a reason that `counts`.
    async fn outage_begun(&self, counts: fn(Unready) -> bool) {
        if !self.backend.status().is_shared() {
            return pending().await;
        }
        self.backend.unready(counts).await;
    }
}

#[cfg(test)]
#[cfg(feature = "database")]
mod tests;
