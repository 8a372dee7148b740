//! Connects to other nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{FormatVersion, RULES};

use super::handshake::{Handshake, NodeInfo, not_a_member, send_handshake};
use super::membership::MembershipView;
use super::rollback_detector::RollbackDetector;
use super::transport::{Stream, Transport};
use crate::runtime::timeout;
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
    /// The command version that each node had at the last handshake.
    commands: Mutex<BTreeMap<u64, FormatVersion>>,
    is_rejected_as_removed: AtomicBool,
}

impl Dialer {
    /// A dialer that has not met any node yet.
    pub(super) fn new(
        transport: Arc<dyn Transport>,
        membership: Arc<MembershipView>,
        rollback_detector: RollbackDetector,
    ) -> Self {
        let (commands, is_rejected_as_removed) = Default::default();
        Dialer { transport, membership, rollback_detector, commands, is_rejected_as_removed }
    }

    /// Connects to a node. `known` is what is known of it.
    pub(super) async fn connect(
        &self,
        node: u64,
        known: &Member,
    ) -> io::Result<(Box<dyn Stream>, NodeInfo)> {
        let opened = self.open(node, known, false, HANDSHAKE_TIMEOUT).await;
        let is_removed = |why: &io::Error| why.to_string() == not_a_member(self.membership.node);
        if opened.as_ref().err().is_none_or(is_removed) {
            self.is_rejected_as_removed.store(opened.is_err(), Ordering::Relaxed);
        }
        opened
    }

    /// Whether a node has rejected this one as removed, and none has accepted it since.
    pub(super) fn is_rejected_as_removed(&self) -> bool {
        self.is_rejected_as_removed.load(Ordering::Relaxed)
    }

    /// Returns which node answers at an address.
    pub(super) async fn probe(&self, node: u64, known: &Member) -> io::Result<NodeInfo> {
        Ok(self.open(node, known, true, PROBE_TIMEOUT).await?.1)
    }

    async fn open(
        &self,
        to: u64,
        known: &Member,
        is_probe: bool,
        longest: Duration,
    ) -> io::Result<(Box<dyn Stream>, NodeInfo)> {
        let opening = async {
            let mut stream = self.transport.open(&known.peer).await?;
            let caller_member = self.membership.member(self.membership.node);
            let (from, log) = (self.membership.own_info(), known.log);
            let handshake = Handshake { from, caller_member, to, log, is_probe, rules: RULES };
            let (reply, commands) = send_handshake(&mut stream, handshake, known).await?;
            if !is_probe {
                self.commands.lock().insert(to, commands);
                self.membership.check_not_stale_leader(&reply.node)?;
            }
            if let Some(known_position) = reply.known_position {
                self.rollback_detector.report_known_position(known_position);
            }
            Ok((stream, reply.node))
        };
        timeout(longest, opening).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// The version of the commands that a node knows. One that has not been reached yet may have the first.
    pub(super) fn commands_version(&self, node: u64) -> FormatVersion {
        match node == self.membership.node {
            true => FormatVersion::LATEST,
            false => self.commands.lock().get(&node).copied().unwrap_or_default(),
        }
    }
}
