//! Finds the Sentinels whose process has ended. They execute nothing, so their clients need not wait for the end of an enrollment.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use tenure_service::Messages;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::SentinelState;
use crate::peers::{self, PeerEvent, PeerId, PeerReceiver};
use tenure_roster::{Address, Enrollments};

/// A process that ends closes its sockets one by one.
const EXIT_TIME: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_millis(500);
/// By then the enrollment of a dead node has ended. One that is still listed has an address that only clients can reach.
const PROBES_MAX: usize = 12;

impl SentinelState {
    /// In a cluster, a gap in the messages is the first sign that a process has ended. A node that starts may have missed one.
    pub(super) async fn probe_after_gaps(&self, enrollments: &Enrollments, messages: &Messages) {
        let (_, mut receiver) = peers::open(messages, "roster", PeerId::random());
        let (mut nodes, mut probes) = (enrollments.nodes(), 0);
        loop {
            let is_probing = probes < PROBES_MAX;
            *self.refusing.lock() =
                if is_probing { self.probe(enrollments).await } else { Vec::new() };
            tokio::select! {
                () = next_gap(&mut receiver) => {
                    sleep(EXIT_TIME).await;
                    probes = 0;
                }
                () = sleep(INTERVAL), if is_probing => probes += 1,
                _ = nodes.changed(), if is_probing => {}
            }
        }
    }

    /// Returns the Sentinels that refuse connections. If all do, it is likelier that only clients can reach their addresses.
    async fn probe(&self, enrollments: &Enrollments) -> Vec<Address> {
        let refusals = join_all(self.others(Some(enrollments)).into_iter().map(if_refusing)).await;
        if refusals.contains(&None) { refusals.into_iter().flatten().collect() } else { Vec::new() }
    }
}

async fn next_gap(receiver: &mut PeerReceiver) {
    while let PeerEvent::Fields(_) = receiver.next().await {}
}

async fn if_refusing(address: Address) -> Option<Address> {
    let error = timeout(INTERVAL, TcpStream::connect(&address)).await.ok()?.err()?;
    (error.kind() == ErrorKind::ConnectionRefused).then_some(address)
}
