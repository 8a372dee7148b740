//! Decides a node's *standing*: whether it may form a cluster, vote, lead and serve.
//!
//! The danger is split brain: two clusters that grant the same locks. Among several voters, Raft's majorities prevent
//! it. But two kinds of node need nobody's vote: an empty node that forms a new cluster, and a node that is the only
//! voter in its stored member list. So both first look for another cluster. Only node 1 may form one, and only when all
//! its peers have answered and it has met no member of a cluster. An only voter goes on *standby*, and serves nobody,
//! if it meets a newer member list of its own cluster, or another cluster that may have replaced it.
//!
//! For example, node 1 of three loses its disk and restarts empty, just as on the first day. While nodes 2 and 3 are
//! silent, it stays `Undecided`. When one of them answers with a cluster ID, node 1 becomes a `Newcomer`, and waits for
//! the operator to add it. Only if both answer without one does it become the `Founder`.
//!
//! [`decide`] is a pure function of the stored state, the setting `peers`, and the *sightings*: what other nodes have
//! said about themselves in handshakes. `peers` can be outdated, so *callers*, the nodes that connect to this one and
//! expect a member of their cluster, count as well. A node with few peers or with newly restored data waits a moment
//! for them. If `peers` names no member and no member can reach this node, the other cluster goes unnoticed.

use std::collections::BTreeMap;

use super::handshake::NodeInfo;
use super::sightings::{Encounter, Sighting, Sightings};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::wal::record::{FIRST_NODE, Member};

/// A node with this many `peers`, itself included, relies on their answers and waits for callers only after a restore.
const SUFFICIENT_PEERS: usize = 3;

/// What a node is to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// Node 1 without data, which does not know yet whether there is a cluster.
    Undecided,
    /// Node 1 without data, which forms a cluster now.
    Founder,
    /// It has no data, and waits to be added. `member` is a node that has shown that a cluster exists.
    Newcomer { member: Option<u64> },
    /// It has data, but no vote.
    Learner,
    /// One of several voters.
    Voter,
    /// It has the only vote.
    OnlyVoter,
    /// It has the only vote by its own data, but must not lead or serve. TTLs are paused.
    Standby(StandbyReason),
}

/// Why a node with the only vote does not use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StandbyReason {
    /// It has just started, and looks for another cluster.
    Listening,
    /// A node of its cluster has a later list of members, so its data is an older copy.
    OldData,
    /// It has formed a cluster, and was then called by `member` of another cluster, which expects one of its own nodes
    /// at this address.
    SecondCluster { member: u64 },
    /// `node`, a peer or a caller, belongs to another cluster, which may hold the same locks.
    Rival { node: u64, is_serving: bool },
}

impl Standing {
    pub(super) fn is_electable(self) -> bool {
        matches!(self, Standing::Voter | Standing::OnlyVoter)
    }

    pub(super) fn has_only_vote(self) -> bool {
        matches!(self, Standing::OnlyVoter | Standing::Standby(_))
    }

    pub(super) fn is_standby(self) -> bool {
        matches!(self, Standing::Standby(_))
    }
}

/// All that a node's standing depends on.
pub(super) struct Facts<'a> {
    pub(super) own: NodeInfo,
    /// The stored list of members.
    pub(super) members: &'a BTreeMap<u64, Member>,
    pub(super) voters: &'a [u64],
    /// The node in the stored vote. `None` in new and in restored data.
    pub(super) voted_for: Option<u64>,
    /// The configured addresses.
    pub(super) peers: &'a BTreeMap<u64, String>,
    pub(super) sightings: &'a Sightings,
    /// Whether this process has served clients.
    pub(super) has_served: bool,
}

/// The standing that follows from the facts.
pub(super) fn decide(facts: &Facts<'_>) -> Standing {
    if facts.members.is_empty() {
        return facts.standing_without_data();
    }
    let listed = facts.members.get(&facts.own.node);
    let Some(listed) = listed.filter(|_| facts.voters.contains(&facts.own.node)) else {
        return Standing::Learner;
    };
    match (facts.is_own(listed), facts.voters.len()) {
        (false, _) if has_bug(InjectedBug::TrustsOldMemberLists) => Standing::Voter,
        (false, _) => Standing::Learner,
        (true, 1) => facts.standby_reason(listed).map_or(Standing::OnlyVoter, Standing::Standby),
        (true, _) => Standing::Voter,
    }
}

impl Facts<'_> {
    fn standing_without_data(&self) -> Standing {
        let member = self.sightings.iter().find(|seen| seen.info.cluster.is_some());
        // If any empty node could form a cluster, new nodes that list only each other would form a second one.
        let is_first = self.own.node == FIRST_NODE && self.peers.contains_key(&FIRST_NODE);
        if member.is_some() || !is_first {
            return Standing::Newcomer { member: member.map(|seen| seen.info.node) };
        }
        // A majority is not enough: the first member list must contain each node's log ID, the random ID of its data
        // directory.
        let all_answer =
            self.peers.keys().all(|node| *node == FIRST_NODE || self.has_answered(*node));
        if all_answer && !self.is_awaiting_callers() {
            Standing::Founder
        } else {
            Standing::Undecided
        }
    }

    fn has_answered(&self, node: u64) -> bool {
        let mut answers = self.sightings.iter().filter(|seen| seen.encounter == Encounter::Peer);
        // `is_current`: the node has not fallen silent since.
        answers.any(|seen| seen.is_current && seen.info.node == node)
    }

    fn is_awaiting_callers(&self) -> bool {
        // The peers of a restored node may all be new machines.
        let needs_callers = self.peers.len() < SUFFICIENT_PEERS || self.is_newly_restored();
        needs_callers && !self.sightings.has_listened()
    }

    fn is_newly_restored(&self) -> bool {
        !self.members.is_empty() && self.voted_for.is_none()
    }

    /// Whether the listed member is this node. A replacement that still replays the log finds the node that it replaces
    /// there, with the same node ID but another log ID.
    fn is_own(&self, listed: &Member) -> bool {
        // Earlier versions listed a single node with the log ID 0. That node has voted only for itself, whereas its
        // replacement follows another leader.
        let follows_another = self.voted_for.is_some_and(|node| node != self.own.node);
        listed.log == self.own.log || listed.log == 0 && !follows_another
    }

    fn standby_reason(&self, listed: &Member) -> Option<StandbyReason> {
        let mut of_own_cluster =
            self.sightings.iter().filter(|seen| seen.info.cluster == self.own.cluster);
        if of_own_cluster.any(|seen| self.has_later_list(seen)) {
            return Some(StandbyReason::OldData);
        }
        // Only a founder has both its log ID as the cluster ID, and an address (`peer`). A single or restored node has
        // no address until it invites others, and then it takes a random cluster ID.
        let has_founded = listed.cluster == self.own.log && !listed.peer.is_empty();
        let is_caller = |seen: &&Sighting| matches!(seen.encounter, Encounter::Caller { .. });
        if has_founded && let Some(seen) = self.of_other_clusters().find(is_caller) {
            return Some(StandbyReason::SecondCluster { member: seen.info.node });
        }
        if let Some(Sighting { info, .. }) =
            self.of_other_clusters().find(|seen| self.is_rival(seen))
        {
            return Some(StandbyReason::Rival { node: info.node, is_serving: info.is_serving });
        }
        let is_looking = self.is_awaiting_callers() || !self.sightings.has_asked_peers();
        (is_looking && !self.has_served).then_some(StandbyReason::Listening)
    }

    fn has_later_list(&self, seen: &Sighting) -> bool {
        // `members_from` is the log entry that set a node's member list.
        seen.info.members_from > self.own.members_from
    }

    fn of_other_clusters(&self) -> impl Iterator<Item = &Sighting> {
        self.sightings.iter().filter(|Sighting { info, .. }| {
            // The cluster ID changes when a single node invites others. A member that is still replaying the log may
            // report the earlier one.
            let is_member = self.members.get(&info.node).is_some_and(|known| known.log == info.log);
            info.cluster.is_some() && info.cluster != self.own.cluster && !is_member
        })
    }

    /// Whether a node of another cluster is a reason to stop serving. If it does not serve itself, more evidence is
    /// needed: it may just have been removed, or be left over from before a restore.
    fn is_rival(&self, seen: &Sighting) -> bool {
        match seen.encounter {
            _ if !seen.is_current => false,
            // The peer's cluster may only lack a majority for now, so this node does not begin to serve beside it.
            Encounter::Peer => seen.info.is_serving || !self.has_served,
            Encounter::Caller { expected_log } => {
                let has_grown_from_this_log =
                    expected_log == self.own.log && self.has_later_list(seen);
                // The caller's cluster grants locks now, or may be the one that the backup came from, or has grown from
                // a later state of this node's data.
                seen.info.is_serving || self.is_newly_restored() || has_grown_from_this_log
            }
            // Neither an answer from `peers` nor a caller, such as a node that only tries this address.
            Encounter::Other => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::sightings::LISTENING_ROUNDS;
    use super::StandbyReason::{Listening, OldData, Rival, SecondCluster};
    use super::Standing::{Founder, Learner, Newcomer, OnlyVoter, Standby, Undecided, Voter};
    use super::*;
    use crate::wal::record::EntryId;

    const LOG: u64 = 11;
    const EMPTY: NodeInfo = info(2, None, 0);
    const FOREIGN: NodeInfo = info(2, Some(99), 5);
    const SERVING: NodeInfo = NodeInfo { is_serving: true, ..FOREIGN };

    const fn info(node: u64, cluster: Option<u64>, index: u64) -> NodeInfo {
        let members_from = Some(EntryId { term: 1, node: 0, index });
        NodeInfo { node, log: LOG * node, incarnation: 0, cluster, members_from, is_serving: false }
    }

    /// A node whose list of members, if it has one, is from entry 5.
    #[derive(Default)]
    struct Case {
        node: u64,
        peer_count: u64,
        members: BTreeMap<u64, Member>,
        voters: Vec<u64>,
        voted_for: Option<u64>,
        sightings: Sightings,
        has_served: bool,
    }

    fn empty(peer_count: u64) -> Case {
        Case { node: 1, peer_count, ..Case::default() }
    }

    fn listed_as(member: Member) -> Case {
        let members = BTreeMap::from([(1, member)]);
        Case { members, voters: vec![1], voted_for: Some(1), ..empty(3) }.asks(&[])
    }

    fn single() -> Case {
        listed_as(Member::alone(LOG))
    }

    fn serving() -> Case {
        Case { has_served: true, ..single() }
    }

    fn restored() -> Case {
        Case { voted_for: None, ..single() }
    }

    fn founded() -> Case {
        Case { peer_count: 1, ..listed_as(Member { peer: "a".into(), ..Member::alone(LOG) }) }
    }

    impl Case {
        fn asks(mut self, answers: &[NodeInfo]) -> Self {
            self.sightings.record_answers(answers);
            self
        }

        fn meets(mut self, info: NodeInfo, encounter: Encounter) -> Self {
            self.sightings.record(info, encounter);
            self
        }

        fn called_by(self, info: NodeInfo) -> Self {
            self.meets(info, Encounter::Caller { expected_log: 99 })
        }

        fn waits(mut self) -> Self {
            (0..=LISTENING_ROUNDS).for_each(|_| self.sightings.end_round());
            self
        }

        fn standing(&self) -> Standing {
            decide(&Facts {
                own: info(self.node, self.members.get(&1).map(|_| LOG), 5),
                members: &self.members,
                voters: &self.voters,
                voted_for: self.voted_for,
                peers: &(1..=self.peer_count).map(|node| (node, String::new())).collect(),
                sightings: &self.sightings,
                has_served: self.has_served,
            })
        }
    }

    #[track_caller]
    fn check(table: &[(Case, Standing)]) {
        for (row, (case, expected)) in table.iter().enumerate() {
            assert_eq!(case.standing(), *expected, "row {row}");
        }
    }

    #[test]
    fn empty_node_forms_a_cluster_only_if_it_finds_none() {
        let (both, found) = ([EMPTY, info(3, None, 0)], Newcomer { member: Some(2) });
        check(&[
            (empty(1), Undecided),
            (empty(1).waits(), Founder),
            (empty(1).called_by(EMPTY).waits(), Founder),
            (empty(1).called_by(FOREIGN).waits(), found),
            (empty(1).meets(FOREIGN, Encounter::Other).waits(), found),
            (empty(2).asks(&[EMPTY]), Undecided),
            (empty(2).asks(&[EMPTY]).waits(), Founder),
            (empty(3).asks(&both), Founder),
            (empty(3).asks(&both).asks(&[EMPTY]).waits(), Undecided),
            (empty(3).asks(&[FOREIGN]), found),
            (empty(3).asks(&both).called_by(FOREIGN), found),
            (empty(0).waits(), Newcomer { member: None }),
            (Case { node: 2, ..empty(3) }.asks(&both).waits(), Newcomer { member: None }),
        ]);
    }

    #[test]
    fn vote_of_an_earlier_node_with_the_same_id_does_not_count() {
        check(&[
            (listed_as(Member::alone(99)), Learner),
            (Case { voters: vec![1, 2], ..listed_as(Member::alone(99)) }, Learner),
            (listed_as(Member::default()), OnlyVoter),
            (Case { voted_for: Some(3), ..listed_as(Member::default()) }, Learner),
            (Case { voters: vec![2], ..single() }, Learner),
            (Case { node: 2, ..single() }, Learner),
        ]);
    }

    #[test]
    fn only_voter_looks_for_another_cluster_before_it_serves() {
        check(&[
            (Case { sightings: Sightings::default(), ..single() }.waits(), Standby(Listening)),
            (single(), OnlyVoter),
            (founded(), Standby(Listening)),
            (founded().waits(), OnlyVoter),
            (Case { has_served: true, ..founded() }, OnlyVoter),
            (restored(), Standby(Listening)),
            (restored().waits(), OnlyVoter),
        ]);
    }

    #[test]
    fn only_voter_does_not_serve_beside_another_cluster() {
        let rival = |is_serving| Standby(Rival { node: 2, is_serving });
        let later = |cluster| info(2, Some(cluster), 6);
        check(&[
            (founded().called_by(FOREIGN).waits(), Standby(SecondCluster { member: 2 })),
            (founded().called_by(later(LOG)).waits(), Standby(OldData)),
            (serving().asks(&[later(LOG)]).asks(&[]), Standby(OldData)),
            (single().asks(&[FOREIGN]).waits(), rival(false)),
            (restored().waits().called_by(FOREIGN), rival(false)),
            (serving().asks(&[SERVING]), rival(true)),
            (serving().called_by(SERVING), rival(true)),
            (serving().meets(later(99), Encounter::Caller { expected_log: LOG }), rival(false)),
        ]);
    }

    #[test]
    fn stray_node_does_not_stop_a_cluster() {
        let mut inviting = single();
        inviting.members.insert(2, Member::alone(FOREIGN.log));
        check(&[
            (Case { voters: vec![1, 2], ..founded() }.called_by(SERVING), Voter),
            (founded().waits().called_by(info(2, Some(LOG), 4)), OnlyVoter),
            (founded().waits().meets(SERVING, Encounter::Other), OnlyVoter),
            (single().called_by(info(2, Some(99), 6)), OnlyVoter),
            (single().meets(FOREIGN, Encounter::Caller { expected_log: LOG }), OnlyVoter),
            (serving().asks(&[FOREIGN]), OnlyVoter),
            (restored().called_by(SERVING).waits(), OnlyVoter),
            (single().asks(&[SERVING]).asks(&[]), OnlyVoter),
            (inviting.asks(&[FOREIGN]), OnlyVoter),
        ]);
    }
}
