//! Connects to other nodes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_core::{FormatVersion, RULES};

use super::handshake::{
    Handshake, NodeInfo, Rejection, RejectionKind, Response, other_data, rejected, send_handshake,
};
use super::membership::MembershipView;
use super::rollback_detector::RollbackDetector;
use super::sightings::Encounter;
use super::transport::{Stream, Transport};
use crate::raft::state_machine::StateMachine;
use crate::runtime::timeout;
use crate::versions::{NodeVersion, Versions};
use crate::wal::record::Member;

/// How long connecting may take, with the handshake.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a probe may take. It is made during another node's handshake, so it must be shorter.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to other nodes.
pub(crate) struct Dialer {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) membership: Arc<MembershipView>,
    pub(super) rollback_detector: RollbackDetector,
    pub(super) versions: Arc<Versions>,
    state_machine: Arc<StateMachine>,
    is_rejected_as_removed: AtomicBool,
}

impl Dialer {
    /// A dialer that has not met any node yet.
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        membership: Arc<MembershipView>,
        state_machine: Arc<StateMachine>,
        versions: Arc<Versions>,
    ) -> Self {
        Dialer {
            transport,
            membership,
            rollback_detector: RollbackDetector::new(state_machine.clone()),
            versions,
            state_machine,
            is_rejected_as_removed: AtomicBool::new(false),
        }
    }

    /// Connects to a node. `known` is what is known of it.
    pub(super) async fn connect(
        &self,
        node: u64,
        known: &Member,
    ) -> io::Result<(Box<dyn Stream>, NodeInfo)> {
        let (stream, (reply, version)) = self.open(node, known, false, HANDSHAKE_TIMEOUT).await?;
        match reply.as_ref().map_err(|rejection| rejection.kind) {
            Ok(_) | Err(RejectionKind::TooOld) => self.versions.record(node, version),
            Err(RejectionKind::Removed) => {
                self.is_rejected_as_removed.store(true, Ordering::Relaxed)
            }
            Err(RejectionKind::Other) => {}
        }
        let reply = reply?;
        self.check_version(node)?;
        self.membership.observe(|sightings| sightings.record(reply.node, Encounter::Other));
        self.membership.check_connectable()?;
        if let Some(known_position) = reply.known_position {
            self.rollback_detector.report_known_position(known_position);
        }
        self.is_rejected_as_removed.store(false, Ordering::Relaxed);
        Ok((stream, reply.node))
    }

    /// Rejects a node whose program was too old for this node's state at the last handshake.
    pub(super) fn check_version(&self, node: u64) -> Result<(), Rejection> {
        let needed = self.state_machine.format().max(FormatVersion::OLDEST_WRITTEN);
        match self.versions.format_max_of(node) {
            Some(known) if known < needed => Err(Rejection::too_old(node, known, needed)),
            _ => Ok(()),
        }
    }

    /// Whether a node has rejected this one as removed, and none has accepted it since.
    pub(super) fn is_rejected_as_removed(&self) -> bool {
        self.is_rejected_as_removed.load(Ordering::Relaxed)
    }

    /// Returns which node answers at an address.
    pub(super) async fn probe(
        &self,
        node: u64,
        known: &Member,
    ) -> io::Result<(NodeInfo, NodeVersion)> {
        let (_, (reply, version)) = self.open(node, known, true, PROBE_TIMEOUT).await?;
        Ok((reply?.node, version))
    }

    async fn open(
        &self,
        to: u64,
        known: &Member,
        is_probe: bool,
        longest: Duration,
    ) -> io::Result<(Box<dyn Stream>, Response)> {
        let opening = async {
            let mut stream = self.transport.open(&known.peer).await?;
            let caller_member = self.membership.member(self.membership.node);
            let (from, log) = (self.membership.own_info(), known.log);
            let handshake = Handshake { from, caller_member, to, log, is_probe, rules: RULES };
            let response = send_handshake(&mut stream, handshake).await?;
            match &response.0 {
                // Votes and acknowledgements arrive on this connection, and count only if they come from the member's log.
                Ok(reply) if log != 0 && log != reply.node.log => {
                    Err(rejected(other_data(&reply.node, &known.peer)))
                }
                _ => Ok((stream, response)),
            }
        };
        timeout(longest, opening).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}
