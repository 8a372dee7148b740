//! The members of the cluster and its leader, as this node knows them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, OnceLock};

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::handshake::{NodeInfo, rejected};
use super::sightings::Sightings;
use super::standing::{Facts, StandbyReason, Standing, decide};
use crate::raft::types::{Types, entry_id, voted_for};
use crate::runtime::random;
use crate::status::Health;
use crate::wal::record::{EntryId, Member};

type RaftMetrics = WatchReceiverOf<Types, RaftServerMetrics<Types>>;

/// The current term and its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// The term.
    pub(crate) term: u64,
    /// The leader. `None` during an election.
    pub(crate) leader: Option<u64>,
}

/// This node's view of the cluster. It follows the metrics of openraft.
pub(crate) struct MembershipView {
    /// The id of this node.
    pub(crate) node: u64,
    /// The configured addresses. A change of the members does not update them.
    pub(super) peers: BTreeMap<u64, String>,
    log: u64,
    incarnation: u64,
    health: Arc<Health>,
    // Empty until openraft has started.
    metrics: OnceLock<RaftMetrics>,
    changed: Notify,
    observed: Mutex<Observed>,
}

/// The facts that end with the process, and the standing that was last decided.
struct Observed {
    sightings: Sightings,
    has_served: bool,
    standing: Standing,
}

impl MembershipView {
    /// The view of a node that knows no other yet.
    pub(crate) fn new(
        node: u64,
        log: u64,
        peers: BTreeMap<u64, String>,
        health: Arc<Health>,
    ) -> Self {
        let (sightings, standing) = (Sightings::default(), Standing::Undecided);
        let observed = Mutex::new(Observed { sightings, has_served: false, standing });
        let (incarnation, metrics, changed) = (random(), OnceLock::new(), Notify::new());
        MembershipView { node, peers, log, incarnation, health, metrics, changed, observed }
    }

    /// Connects the view to openraft.
    pub(crate) fn follow(&self, metrics: RaftMetrics) {
        assert!(self.metrics.set(metrics).is_ok(), "a node has one openraft instance");
    }

    /// All members by id. Empty while the node is new.
    pub(super) fn members(&self) -> BTreeMap<u64, Member> {
        let Some(metrics) = self.metrics.get() else { return BTreeMap::new() };
        let members = metrics.borrow_watched().membership_config.clone();
        members.nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// The log entry that the member list is from.
    fn membership_entry(&self) -> Option<EntryId> {
        self.metrics.get()?.borrow_watched().membership_config.log_id().map(entry_id)
    }

    /// A member's entry in the list.
    pub(super) fn member(&self, node: u64) -> Option<Member> {
        self.members().remove(&node)
    }

    /// The members with a vote.
    pub(super) fn voters(&self) -> Vec<u64> {
        let metrics =
            self.metrics.get().map(|metrics| metrics.borrow_watched().membership_config.clone());
        // During a change, openraft lists the old voters and then the new ones.
        let voters = metrics.iter().flat_map(|members| members.membership().voter_ids());
        voters.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The configured addresses of the other nodes.
    pub(super) fn other_peers(&self) -> impl Iterator<Item = (&u64, &String)> {
        self.peers.iter().filter(|(node, _)| **node != self.node)
    }

    /// What this node is to its cluster now.
    pub(super) fn standing(&self) -> Standing {
        self.observe(|_| {})
    }

    /// For the path of a request. It reflects all sightings, but may be a round behind the list of members.
    pub(super) fn last_standing(&self) -> Standing {
        self.observed.lock().standing
    }

    /// Changes the sightings, and decides the standing again. On standby the node stops serving at once.
    pub(super) fn observe(&self, change: impl FnOnce(&mut Sightings)) -> Standing {
        let mut observed = self.observed.lock();
        change(&mut observed.sightings);
        observed.standing = decide(&Facts {
            own: self.own_info(),
            members: &self.members(),
            voters: &self.voters(),
            voted_for: self.voted_for(),
            peers: &self.peers,
            sightings: &observed.sightings,
            has_served: observed.has_served,
        });
        match observed.standing {
            Standing::Standby(_) => self.health.change(|flags| flags.starting = true),
            // They must not stop this node if its cluster shrinks later.
            Standing::Voter => observed.sightings.forget_nodes(),
            _ => {}
        }
        observed.standing
    }

    /// Ends the start, or a standby.
    pub(super) fn begin_serving(&self) {
        self.observed.lock().has_served = true;
        self.health.change(|flags| flags.starting = false);
    }

    fn voted_for(&self) -> Option<u64> {
        let vote = self.metrics.get()?.borrow_watched().vote;
        voted_for(&vote).filter(|_| self.leadership().term > 0)
    }

    /// Whether these nodes are a majority. During a membership change they must be one of the old and one of the new
    /// voters.
    pub(super) fn is_majority(&self, votes: &BTreeSet<u64>) -> bool {
        let Some(metrics) = self.metrics.get() else { return false };
        let members = metrics.borrow_watched().membership_config.clone();
        members.membership().get_joint_config().iter().all(|voters| {
            let given = voters.iter().filter(|voter| votes.contains(voter)).count();
            given > voters.len() / 2
        })
    }

    /// Whether a change of the voters is in progress.
    pub(super) fn is_changing(&self) -> bool {
        let is_uncommitted = |metrics: &RaftMetrics| {
            let metrics = metrics.borrow_watched();
            metrics
                .membership_config
                .voter_ids()
                .ne(metrics.committed_membership_config.voter_ids())
        };
        self.is_joint() || self.metrics.get().is_some_and(is_uncommitted)
    }

    /// Whether a change is between its two steps, where it needs majorities of the old and of the new voters.
    pub(super) fn is_joint(&self) -> bool {
        let members =
            self.metrics.get().map(|metrics| metrics.borrow_watched().membership_config.clone());
        members.is_some_and(|members| members.membership().get_joint_config().len() > 1)
    }

    /// How this node introduces itself.
    pub(super) fn own_info(&self) -> NodeInfo {
        let members = self.members();
        let named = members.values().map(|member| member.cluster).find(|cluster| *cluster != 0);
        // Earlier versions gave a single node no cluster id.
        let cluster = named.or_else(|| members.contains_key(&self.node).then_some(self.log));
        let (members_from, is_serving) =
            (self.membership_entry(), self.health.flags().read_error().is_none());
        NodeInfo {
            node: self.node,
            log: self.log,
            incarnation: self.incarnation,
            cluster,
            members_from,
            is_serving,
        }
    }

    /// The current term and its leader.
    pub(crate) fn leadership(&self) -> Leadership {
        let Some(metrics) = self.metrics.get() else { return Leadership::default() };
        let metrics = metrics.borrow_watched();
        // openraft reports a leader before the vote that has its term.
        let leader = metrics.current_leader.filter(|node| Some(*node) == voted_for(&metrics.vote));
        Leadership { term: metrics.vote.leader_id().term, leader }
    }

    /// The term that this node leads. `None` if it does not lead.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        let metrics = self.metrics.get()?.borrow_watched();
        (metrics.state == ServerState::Leader).then(|| metrics.vote.leader_id().term)
    }

    /// Rejects connections while this node leads with an older copy of its data: no node must follow it.
    pub(super) fn check_connectable(&self) -> io::Result<()> {
        let is_old = self.standing() == Standing::Standby(StandbyReason::OldData);
        if is_old && self.leading_term().is_some() {
            return Err(rejected(format!(
                "node {} leads with an older copy of its data, from before other nodes joined, and accepts no followers: start the other nodes, which have the newer data, and see the event data_is_old",
                self.node
            )));
        }
        Ok(())
    }

    /// Resolves once this node does not lead the term any more. Calls to openraft from that term may never return.
    pub(crate) async fn deposed(&self, term: u64) {
        while self.leading_term() == Some(term) {
            self.changed().await;
        }
    }

    /// Resolves when the members, the term or the leader change.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Wakes the callers of [`Self::changed`], until openraft ends. Its metrics also change with each message of the leader.
    pub(super) async fn report_changes(self: Arc<Self>) {
        let mut metrics = self.metrics.get().expect("openraft has started").clone();
        let mut reported = None;
        while metrics.changed().await.is_ok() {
            let now = Some((self.leadership(), self.leading_term(), self.membership_entry()));
            if std::mem::replace(&mut reported, now) != now {
                self.changed.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::type_config::TypeConfigExt;
    use openraft::{Membership, StoredMembership};

    use super::*;
    use crate::raft::types::Vote;
    use crate::status::Durability;

    /// A node that has only the first entries of the log of node 1, from when that was a single node.
    fn joining_node(node: u64) -> MembershipView {
        view(node, Member::alone(11), Vote::new(5, 3))
    }

    fn view(node: u64, first: Member, vote: Vote) -> MembershipView {
        let health = Health::new(Durability::Disk, node, Arc::new(crate::metrics::Metrics::new()));
        let membership = MembershipView::new(node, 22, BTreeMap::new(), Arc::new(health));
        let first = BTreeMap::from([(1, first)]);
        let members_from = Membership::new(vec![BTreeSet::from([1])], first).unwrap();
        let (_library, metrics) = Types::watch_channel(RaftServerMetrics {
            id: node,
            vote,
            state: ServerState::Learner,
            current_leader: None,
            last_leader_contact: None,
            committed_membership_config: Arc::default(),
            membership_config: Arc::new(StoredMembership::new(None, members_from)),
        });
        assert_eq!(membership.own_info().cluster, None, "it is new");
        membership.follow(metrics);
        membership
    }

    #[test]
    fn joining_node_learns_the_cluster_id_from_the_first_entry() {
        assert_eq!(joining_node(2).own_info().cluster, Some(11));
    }

    #[test]
    fn vote_of_an_earlier_node_with_the_same_id_does_not_count() {
        let replacement = joining_node(1);
        assert_eq!(replacement.voters(), [1]);
        assert_eq!(replacement.standing(), Standing::Learner);
    }

    #[test]
    fn vote_without_a_log_id_counts_only_for_the_single_node() {
        assert!(view(1, Member::default(), Vote::new(5, 1)).standing().has_only_vote());
        assert!(!view(1, Member::default(), Vote::new(5, 3)).standing().has_only_vote());
    }
}
