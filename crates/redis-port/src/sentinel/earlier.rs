//! Sentinels of programs without format version 9 are not in the roster. They know each other by heartbeats, and name the
//! node that has been ready longest. While there can be any, this node sends heartbeats with its position in the roster
//! in place of that date. So all name the same master.

use std::time::Duration;

use bytes::Bytes;
use tenure_core::FormatVersion;
use tenure_service::{Messages, Service};
use tokio::time::{Instant, sleep};

use super::SentinelState;
use crate::peers::{self, PeerEvent, PeerId, PeerReceiver, PeerSender};
use tenure_roster::{Address, Enrollments};

const INTERVAL: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A sixth field, which earlier programs neither send nor read.
const MARK: &str = "roster";

impl SentinelState {
    pub(super) async fn join_earlier(
        &self,
        service: &Service,
        enrollments: &Enrollments,
        messages: &Messages,
    ) {
        let (sender, receiver) = peers::open(messages, "sentinels", PeerId::random());
        let sending = async {
            while service.format_version() < FormatVersion::SCHEDULERS {
                self.send_heartbeat(enrollments, &sender).await;
                sleep(INTERVAL).await;
                let is_silent = |_: &Address, at: &mut Instant| at.elapsed() > SILENCE_MAX;
                let silent: Vec<_> = self.earlier.lock().extract_if(.., is_silent).collect();
                silent
                    .into_iter()
                    .for_each(|(address, _)| self.announce(enrollments, Some(address)));
            }
        };
        tokio::select! {
            () = sending => self.earlier.lock().clear(),
            () = self.receive_heartbeats(enrollments, receiver) => {}
        }
    }

    async fn send_heartbeat(&self, enrollments: &Enrollments, sender: &PeerSender) {
        let position = self.listed(enrollments).iter().position(|node| node.id == enrollments.id);
        let (host, port) = self.settings.advertise.clone().unwrap_or_default();
        let (is_ready, since) = (position.is_some().to_string(), position.unwrap_or(0).to_string());
        let name = self.settings.name.clone();
        let fields = [name, is_ready, since, host, port.to_string(), MARK.to_owned()];
        sender.send(&fields.map(Bytes::from)).await;
    }

    async fn receive_heartbeats(&self, enrollments: &Enrollments, mut receiver: PeerReceiver) {
        loop {
            let PeerEvent::Fields(fields) = receiver.next().await else { continue };
            let Some((address, is_ready)) = parse(&fields, &self.settings.name) else { continue };
            if is_ready {
                self.earlier.lock().insert(address, Instant::now());
            } else if self.earlier.lock().remove(&address).is_some() {
                self.announce(enrollments, Some(address));
            }
        }
    }
}

/// The address of an earlier Sentinel for this master, and whether it is ready.
fn parse(fields: &[Bytes], master: &str) -> Option<(Address, bool)> {
    let [name, is_ready, _since, host, port] = fields else { return None };
    let address = (str::from_utf8(host).ok()?.to_owned(), str::from_utf8(port).ok()?.parse().ok()?);
    (name == master && !host.is_empty()).then_some((address, is_ready == "true"))
}
