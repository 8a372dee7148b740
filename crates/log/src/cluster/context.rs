//! What the tasks of a cluster node share: its view of the other nodes, and the read index for linearizable reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ReadPolicy};
use parking_lot::Mutex;
use tenure_core::{FormatVersion, SubmitError, Unready};

use super::broadcast::Broadcaster;
use super::candidacy::Candidacy;
use super::dialer::Dialer;
use super::leader_inbox::LeaderInbox;
use super::membership::MembershipView;
use super::message::{PingReply, ReadIndexReply, Request};
use super::peer_connection::{PeerConnection, PeerConnections};
use super::rollback_detector::RollbackDetector;
use super::transport::Transport;
use crate::clock::ClockReading;
use crate::injected_bug::{InjectedBug, has_bug};
use crate::queue::CommandQueue;
use crate::raft::applier::Raft;
use crate::raft::snapshot_transfer::PartialSnapshot;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{Types, entry_id};
use crate::runtime::{Instant, sleep, timeout};
use crate::versions::{NodeVersion, Versions, agreed_format};
use crate::wal::position::LogPosition;
use crate::wal::record::EntryId;

/// After this time without a majority a node rejects requests: as long as two elections. Until then clients wait,
/// because there is usually a new leader soon.
pub(super) const NO_QUORUM_AFTER: Duration = Duration::from_secs(4);
/// Two heartbeat intervals. A node that is silent for longer is unresponsive.
const RESPONSIVE_WITHIN: Duration = Duration::from_millis(600);
/// A leader without responses from a majority for this long stops its heartbeats. On an open connection there is a
/// message every second.
const QUORUM_LOST_AFTER: Duration = Duration::from_secs(2);
/// Without contact to a leader for this long, a node may start an election. Votes are bound to the leader for as long.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_millis(1_000);
/// Pause before another attempt to reach the leader.
pub(super) const LEADER_RETRY_DELAY: Duration = Duration::from_millis(20);

/// How often a node that is about to stop checks whether the others do, too.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// What the tasks of a cluster node share.
pub(crate) struct ClusterContext {
    pub(crate) membership: Arc<MembershipView>,
    pub(crate) connections: Arc<PeerConnections>,
    pub(crate) raft: Raft,
    pub(crate) state_machine: Arc<StateMachine>,
    pub(crate) inbox: LeaderInbox,
    pub(super) partial_snapshot: Mutex<PartialSnapshot>,
    pub(super) broadcaster: Arc<Broadcaster>,
    last_leader_contact: Mutex<Instant>,
    /// The index that the leader last reported as committed.
    pub(super) leader_committed: AtomicU64,
    /// When this node last voted for another one, or yielded to it.
    pub(super) voted_at: Mutex<Option<Instant>>,
    pub(super) candidacy: Mutex<Candidacy>,
    is_heartbeat_paused: AtomicBool,
    is_stop_announced: AtomicBool,
    /// Held during a change of the members, so that there is one at a time.
    pub(super) changing: tokio::sync::Mutex<()>,
}

impl ClusterContext {
    /// The context of a node that has not contacted any other yet.
    pub(crate) fn new(
        membership: Arc<MembershipView>,
        connections: Arc<PeerConnections>,
        raft: Raft,
        state_machine: Arc<StateMachine>,
        broadcaster: Arc<Broadcaster>,
    ) -> Self {
        let last_leader_contact = Mutex::new(Instant::now());
        let (inbox, changing) = (LeaderInbox::default(), tokio::sync::Mutex::default());
        ClusterContext {
            membership,
            connections,
            raft,
            state_machine,
            inbox,
            partial_snapshot: Mutex::default(),
            broadcaster,
            last_leader_contact,
            leader_committed: AtomicU64::new(0),
            voted_at: Mutex::default(),
            candidacy: Mutex::default(),
            is_heartbeat_paused: AtomicBool::new(false),
            is_stop_announced: AtomicBool::new(false),
            changing,
        }
    }

    /// Reads what openraft has last reported of itself.
    pub(super) fn raft_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<Types>) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    pub(super) fn queue(&self) -> &Arc<CommandQueue> {
        &self.state_machine.monitor.queue
    }

    pub(super) fn transport(&self) -> &dyn Transport {
        &*self.connections.dialer.transport
    }

    pub(super) fn dialer(&self) -> &Dialer {
        &self.connections.dialer
    }

    pub(super) fn rollback_detector(&self) -> &RollbackDetector {
        &self.connections.dialer.rollback_detector
    }

    pub(super) fn versions(&self) -> &Versions {
        &self.connections.dialer.versions
    }

    pub(super) fn own_version(&self) -> NodeVersion {
        self.versions().own(self.state_machine.format())
    }

    /// Whether the state has a format that this program only reads. A leader of the last release would then replace commands
    /// by others.
    pub(super) fn has_old_format(&self) -> bool {
        self.state_machine.format() < FormatVersion::OLDEST_WRITTEN
    }

    /// The higher format version that the leader should write to the log now, if there is one.
    pub(crate) fn next_format(&self) -> Option<FormatVersion> {
        let (current, known) = (self.state_machine.format(), self.versions().format_max());
        if current == known {
            return None;
        }
        let version_of = |node| match node == self.membership.node {
            true => Some(self.own_version()),
            false => self.versions().of_peer(node).filter(|_| !self.is_down(node)),
        };
        let members: Vec<_> = self.membership.members().into_keys().map(version_of).collect();
        Some(agreed_format(&members).min(known)).filter(|agreed| *agreed > current)
    }

    /// The connection to a member. `None` if the node is not one.
    pub(super) fn connection(&self, node: u64) -> Option<Arc<PeerConnection>> {
        self.membership.member(node).map(|member| self.connections.get(node, &member))
    }

    /// Whether a member responds, as far as is known. This node always does.
    pub(super) fn is_responsive(&self, node: u64) -> bool {
        self.responded_within(RESPONSIVE_WITHIN, node)
    }

    fn responded_within(&self, span: Duration, node: u64) -> bool {
        let is_recent = |connection: Arc<PeerConnection>| connection.silent_for() < span;
        node == self.membership.node || self.connection(node).is_some_and(is_recent)
    }

    /// Whether a member has not even answered pings lately.
    pub(super) fn is_down(&self, node: u64) -> bool {
        !self.responded_within(QUORUM_LOST_AFTER, node)
    }

    fn has_lost_quorum(&self) -> bool {
        let voters = self.membership.voters().into_iter();
        !self.membership.is_majority(&voters.filter(|voter| !self.is_down(*voter)).collect())
    }

    /// What this node reports of itself.
    pub(super) fn ping_reply(&self) -> PingReply {
        let syncs = self.state_machine.monitor.metrics.recent_syncs();
        let is_stopping = self.is_stop_announced.load(Ordering::Relaxed);
        PingReply { is_stopping, slowest_sync: syncs.map(|syncs| *syncs.end()), keeps_order: true }
    }

    /// Reports that this node is about to stop. Resolves once there are other nodes, and each is down or about to stop.
    pub(super) async fn announce_stop(&self) {
        self.is_stop_announced.store(true, Ordering::Relaxed);
        let is_leaving = |node: &u64| {
            let has_announced = |peer: Arc<PeerConnection>| peer.ping_reply().is_stopping;
            self.is_down(*node) || self.connection(*node).is_some_and(has_announced)
        };
        while self.other_voters().is_empty() || !self.other_voters().iter().all(is_leaving) {
            let peers = self.other_voters().into_iter().filter_map(|node| self.connection(node));
            peers.for_each(|peer| peer.ping());
            sleep(STOP_CHECK_INTERVAL).await;
        }
    }

    /// The members with a vote, without this node.
    pub(super) fn other_voters(&self) -> Vec<u64> {
        let voters = self.membership.voters().into_iter();
        voters.filter(|voter| *voter != self.membership.node).collect()
    }

    /// Sends no heartbeats without a majority. Nodes that receive heartbeats do not vote for another candidate, and may be
    /// needed for its majority.
    pub(super) fn update_heartbeats(&self) {
        let is_heartbeat_paused = self.has_lost_quorum();
        self.is_heartbeat_paused.store(is_heartbeat_paused, Ordering::Release);
        self.raft.runtime_config().heartbeat(!is_heartbeat_paused);
    }

    /// Whether this node sends no heartbeats although it may lead.
    pub(super) fn is_heartbeat_paused(&self) -> bool {
        self.is_heartbeat_paused.load(Ordering::Acquire)
    }

    /// The term in which this node leads and may propose entries. `None` on standby, and if its history differs from
    /// that of the other nodes.
    pub(crate) fn proposing_term(&self) -> Option<u64> {
        let has_diverged = self.rollback_detector().has_diverged();
        let is_waiting = has_diverged || self.membership.last_standing().is_standby();
        self.membership.leading_term().filter(|_| !is_waiting)
    }

    /// Records a message from the leader, with an entry that it has committed.
    pub(super) fn note_leader_contact(&self, committed: Option<EntryId>) {
        *self.last_leader_contact.lock() = Instant::now();
        self.candidacy.lock().note_leader_contact();
        self.leader_committed.store(committed.map_or(0, |last| last.index), Ordering::Relaxed);
    }

    /// Whether there was no contact to a leader for so long that a new one is needed.
    pub(super) fn is_leader_missing(&self) -> bool {
        self.time_since_leader() > LEADER_TIMEOUT
    }

    /// The time since the last contact to a leader.
    pub(super) fn time_since_leader(&self) -> Duration {
        self.last_leader_contact.lock().elapsed()
    }

    /// Whether there was no contact to a majority for too long, or this node's history differs from that of the others.
    pub(super) fn has_no_quorum(&self) -> bool {
        self.time_since_quorum() >= NO_QUORUM_AFTER || self.rollback_detector().has_diverged()
    }

    fn time_since_quorum(&self) -> Duration {
        let mut last_contact = self.last_leader_contact.lock();
        let acknowledged = match self.membership.is_majority(&[self.membership.node].into()) {
            true => Some(Instant::now()),
            false => self.raft_metrics(|metrics| metrics.last_quorum_acked.map(|at| *at)),
        };
        if self.membership.leading_term().is_some()
            && let Some(at) = acknowledged
        {
            // Recorded for when this leader is deposed: until now it had contact to a majority.
            *last_contact = at;
        }
        last_contact.elapsed()
    }

    /// How far another node's log is known to have reached. `None` if this node does not lead, or has no reply from
    /// that node.
    pub(super) fn known_position(&self, node: u64) -> Option<LogPosition> {
        let position = self.connection(node)?.furthest_position();
        (Some(position.term) == self.membership.leading_term()).then_some(position)
    }

    /// Whether the leader of a term, whose log has these entries, has everything that was applied here, as far as they
    /// show.
    pub(super) fn is_consistent_with(
        &self,
        term: u64,
        led: impl IntoIterator<Item = EntryId>,
    ) -> bool {
        let (applied, known) =
            self.raft_metrics(|metrics| (metrics.last_applied.map(entry_id), metrics.current_term));
        // A deposed leader may have uncommitted entries, of later terms than entries that are committed by now.
        let applied = applied.filter(|_| term >= known);
        self.rollback_detector().check_history(term, led, applied)
    }

    /// The entry that a node must have applied to serve a linearizable read. `None` if this node does not lead, or no
    /// majority confirms that it does.
    pub(super) async fn read_index(&self) -> Option<ReadIndexReply> {
        // The confirmation is a heartbeat, too.
        if self.is_heartbeat_paused() {
            return None;
        }
        let arrived_at = Instant::now();
        let stamp = *self.state_machine.monitor.last_stamp.lock();
        let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        let last = entry_id(*confirmed.read_log_id().log_id());
        let stamp = stamp.filter(|(_, term)| *term == Some(last.term));
        Some(ReadIndexReply { last, time: stamp.map(|(clock, _)| clock.time_at(arrived_at)) })
    }

    /// Waits until this node has applied everything that was acknowledged before the call. Returns the leader's clock, if
    /// it has reported that.
    pub(super) async fn catch_up(&self) -> Result<Option<ClockReading>, SubmitError> {
        if has_bug(InjectedBug::ReadsWithoutMajority) && self.membership.leading_term().is_some() {
            return Ok(None);
        }
        let catching_up = async {
            loop {
                let at = Instant::now();
                if let Some(ReadIndexReply { last, time }) = self.request_read_index().await
                    && (has_bug(InjectedBug::ReadsStaleState) || self.has_applied(last.index).await)
                    && self.is_consistent_with(last.term, [last])
                {
                    return time.map(|time| ClockReading { time, at });
                }
                sleep(LEADER_RETRY_DELAY).await;
            }
        };
        let caught_up = timeout(NO_QUORUM_AFTER, catching_up).await;
        caught_up.map_err(|_| SubmitError::Unavailable(Unready::NoQuorum))
    }

    async fn request_read_index(&self) -> Option<ReadIndexReply> {
        let leader = self.membership.leadership().leader?;
        if leader == self.membership.node {
            return self.read_index().await;
        }
        let connection = self.connection(leader)?;
        tokio::select! {
            biased;
            answer = connection.call(&Request::ReadIndex) => answer.ok()?,
            // The leader may be frozen while another one takes over.
            () = self.membership.changed() => None,
        }
    }

    async fn has_applied(&self, index: u64) -> bool {
        let mut metrics = self.raft.metrics();
        let applied =
            metrics.wait_until(|known| known.last_applied.map(|id| id.index) >= Some(index));
        // If openraft has ended, the proposer notices.
        applied.await.is_ok()
    }
}
