//! Finds the Sentinels whose process has ended. They execute nothing, so their clients need not wait for the end of a term.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use tenure_service::Messages;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::SentinelState;
use crate::peers::{self, PeerEvent, PeerId};
use crate::term::{Address, Terms};

/// A process that ends closes its sockets one by one.
const EXIT_TIME: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_millis(500);
/// By then the term of a dead node has ended. One that is still listed has an address that only clients can reach.
const PROBES_MAX: usize = 12;

impl SentinelState {
    /// In a cluster, a gap in the messages is the first sign that a process has ended.
    pub(super) async fn probe_after_gaps(&self, terms: &Terms, messages: &Messages) {
        let (_, mut receiver) = peers::open(messages, "roster", PeerId::random());
        loop {
            if let PeerEvent::Gap = receiver.next().await {
                sleep(EXIT_TIME).await;
                self.probe(terms).await;
            }
        }
    }

    async fn probe(&self, terms: &Terms) {
        for _ in 0..PROBES_MAX {
            let probes = self.others(Some(terms)).into_iter().map(if_refusing);
            *self.refusing.lock() = join_all(probes).await.into_iter().flatten().collect();
            if self.refusing.lock().is_empty() {
                return;
            }
            sleep(INTERVAL).await;
        }
        self.refusing.lock().clear();
    }
}

async fn if_refusing(address: Address) -> Option<Address> {
    let error = timeout(INTERVAL, TcpStream::connect(&address)).await.ok()?.err()?;
    (error.kind() == ErrorKind::ConnectionRefused).then_some(address)
}
