//! Adds, replaces and removes the nodes of a cluster. Only the leader does so; other nodes forward the request.
//!
//! openraft changes the voters by Raft's joint consensus: a first entry makes every decision need majorities of both
//! the old and the new voters, and a second entry leaves only the new ones. The first cannot be taken back, so the
//! cluster would stop if either majority were missing. This file therefore checks beforehand that both majorities
//! respond, and lets a new node catch up as a *learner*, without a vote.
//!
//! Raft also requires that a voter never forgets its votes and entries. So a member is identified by its node ID and
//! its *log ID*, the random ID of its data directory. For example, node 3 loses its disk and restarts empty, and the
//! operator adds it again. The leader finds another log ID at that address. It removes the old member, admits the empty
//! node as a learner, and promotes it to a voter when it lacks at most [`PROMOTION_LAG_MAX`] entries.
//!
//! The leader can fail between any two steps. So each step looks at the present member list, and a repeated request
//! continues where the first one stopped. Even without a request, `finish_changes` completes a joint consensus and
//! promotes the learners that have caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};

use super::change::{ChangeError, ChangeResult, ClusterChange};
use super::context::{ClusterContext, NO_QUORUM_AFTER};
use super::message::Request;
use crate::raft::types::Types;
use crate::runtime::{random, sleep, timeout};
use crate::wal::record::Member;

/// How long a change may take. That includes the time in which a new node catches up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A node that lacks at most this many entries is taken to catch up at once.
const PROMOTION_LAG_MAX: u64 = 100;
/// How long a leader waits for its successor, or the voters that a removal leaves. It accepts commands meanwhile.
pub(super) const READY_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often the progress of a node is checked.
const CATCH_UP_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Held during a change, so that its checks still hold when it is written.
type ChangeGuard<'a> = tokio::sync::MutexGuard<'a, ()>;
type RaftResult<T> = Result<T, RaftError<Types, ClientWriteError<Types>>>;

impl ClusterContext {
    /// Sends a change to the leader.
    pub(super) async fn change(&self, change: ClusterChange) -> ChangeResult {
        let leader = self.membership.leadership().leader.ok_or(ChangeError::NoLeader)?;
        if leader == self.membership.node {
            return self.change_as_leader(change).await;
        }
        let connection = self.connection(leader).ok_or(ChangeError::NoLeader)?;
        if timeout(NO_QUORUM_AFTER, connection.connected()).await.is_err() {
            return Err(ChangeError::NoLeader);
        }
        connection.call(&Request::ClusterChange(change)).await.unwrap_or(Err(ChangeError::Unknown))
    }

    /// Makes a change as the leader.
    pub(super) async fn change_as_leader(&self, change: ClusterChange) -> ChangeResult {
        if self.membership.leading_term().is_none() {
            return Err(ChangeError::NoLeader);
        }
        tracing::info!(event = "cluster_changing", %change);
        let changing = async {
            match change.clone() {
                ClusterChange::Add { id, peer } => self.add(id, peer).await,
                ClusterChange::Remove { id } => self.remove(&self.changing.lock().await, id).await,
                ClusterChange::TransferLeadership { to } => self.transfer_leadership(to).await,
            }
        };
        let changed = timeout(CHANGE_TIMEOUT, changing).await.unwrap_or(Err(ChangeError::Unknown));
        match &changed {
            Ok(()) => tracing::info!(event = "cluster_changed", %change),
            Err(why) => tracing::warn!(event = "cluster_not_changed", %change, %why),
        }
        changed
    }

    async fn add(&self, id: u64, peer: String) -> ChangeResult {
        self.check_majority(&self.membership.voters())?;
        let known = self.membership.member(id).filter(|known| known.peer == peer);
        if let Some(known) = &known
            && self.has_lost_its_data(id, known).await?
        {
            self.remove_lost(id, known).await?;
        }
        // The request may be a repetition, and the node may lead by now.
        if known.is_none() || id != self.membership.node {
            self.admit(id, peer).await?;
        }
        self.promote(BTreeSet::from([id])).await
    }

    /// Whether the node at a member's address is now an empty one that can join. An error if no node answers there, or
    /// one with other data.
    async fn has_lost_its_data(&self, id: u64, known: &Member) -> Result<bool, ChangeError> {
        let (peer, any_log) = (&known.peer, Member { log: 0, ..known.clone() });
        let probed = self.dialer().probe(id, &any_log).await;
        let (info, _) = probed.map_err(|why| cannot_be_added(id, peer, &why))?;
        if info.log == known.log {
            return Ok(false);
        }
        // Unlike a probe, this checks the node's id and version, and that it reaches this node.
        let connected = self.dialer().connect(id, &any_log).await;
        let (_, info) = connected.map_err(|why| cannot_be_added(id, peer, &why))?;
        if info.cluster.is_none() {
            return Ok(info.log != known.log);
        }
        // A concurrent request may have added it meanwhile.
        if self.membership.member(id).is_some_and(|member| member.log == info.log) {
            return Ok(false);
        }
        Err(ChangeError::Refused(format!(
            "the node at {peer} has other data than node {id} joined with: it can only join with an empty directory"
        )))
    }

    /// Removes a member so that its id is free. Changing only its log id would pass its vote, and what it has acknowledged, to
    /// a node that knows of neither.
    async fn remove_lost(&self, id: u64, lost: &Member) -> ChangeResult {
        let guard = self.changing.lock().await;
        let is_listed = || self.membership.member(id).as_ref() == Some(lost);
        // A concurrent request may have replaced it meanwhile.
        if is_listed() {
            self.remove(&guard, id).await?;
        }
        // openraft publishes the list after it has replied.
        while is_listed() {
            self.membership.changed().await;
        }
        Ok(())
    }

    /// Adds a node without a vote, and waits until it has caught up.
    pub(super) async fn admit(&self, id: u64, peer: String) -> ChangeResult {
        let members = self.membership.members();
        // The request may be a repetition after an unknown outcome: the node may have joined without a vote.
        if members.get(&id).is_some_and(|member| member.peer != peer) {
            return Err(ChangeError::Refused(format!(
                "node {id} is a member already, with another address: remove it first, with `tenure cluster remove {id}`"
            )));
        }
        let change = Member { peer: peer.clone(), ..Member::default() };
        let known = members.get(&id).unwrap_or(&change);
        let connected = self.dialer().connect(id, known).await;
        let (_, info) = connected.map_err(|why| cannot_be_added(id, &peer, &why))?;
        let cluster = self.membership.own_info().cluster;
        // Only a node without a listed log ID is checked. A member that is still replaying the log may report an
        // earlier ID of this cluster.
        if known.log == 0 && info.cluster.is_some() && info.cluster != cluster {
            return Err(ChangeError::Refused(format!(
                "node {id} belongs to another cluster: it can only join with an empty directory"
            )));
        }
        let member = Member { peer, log: info.log, cluster: cluster.unwrap_or_default() };
        // Adding it again would send it the log from the beginning.
        if members.get(&id) != Some(&member) {
            let guard = self.changing.lock().await;
            // `false`: openraft does not wait for the learner to catch up.
            self.write_members(&guard, self.raft.add_learner(id, member, false)).await?;
        }
        let catching_up = async {
            while self.membership.leading_term().is_some() && !self.is_nearly_current(id) {
                sleep(CATCH_UP_CHECK_INTERVAL).await;
            }
        };
        let caught_up =
            timeout(CHANGE_TIMEOUT, catching_up).await.is_ok() && self.is_nearly_current(id);
        if caught_up { Ok(()) } else { Err(ChangeError::Unknown) }
    }

    /// Gives votes to nodes that were added, and to any other member without one that has caught up: the request that
    /// added it may have ended with an unknown outcome.
    pub(super) async fn promote(&self, mut ids: BTreeSet<u64>) -> ChangeResult {
        let guard = self.changing.lock().await;
        ids.extend(self.promotable_nodes());
        let voters: BTreeSet<u64> =
            self.membership.voters().into_iter().chain(ids.clone()).collect();
        self.check_majority(&Vec::from_iter(voters))?;
        self.change_members(&guard, ChangeMembers::AddVoterIds(ids)).await
    }

    fn promotable_nodes(&self) -> BTreeSet<u64> {
        let voters = self.membership.voters();
        let others = self.membership.members().into_keys().filter(|node| !voters.contains(node));
        others.filter(|node| self.is_ready(*node)).collect()
    }

    // `false` is openraft's `retain`: a removed voter leaves the cluster, and does not stay as a learner.
    async fn change_members(
        &self,
        guard: &ChangeGuard<'_>,
        change: ChangeMembers<u64, Member>,
    ) -> ChangeResult {
        self.write_members(guard, self.raft.change_membership(change, false)).await
    }

    async fn write_members<T>(
        &self,
        _: &ChangeGuard<'_>,
        write: impl Future<Output = RaftResult<T>>,
    ) -> ChangeResult {
        // openraft rejects the change unless a majority has just responded, and has an entry of this term.
        self.catch_up().await.map_err(|_| ChangeError::NoLeader)?;
        // A node on standby (see `standing`) must not change the members. Only a sole voter stands by, so with more
        // voters it would serve its possibly outdated data.
        let term = self.proposing_term().ok_or(ChangeError::NoLeader)?;
        tokio::select! {
            biased;
            result = write => to_change_result(result),
            () = self.membership.deposed(term) => Err(ChangeError::Unknown),
        }
    }

    /// Completes interrupted changes, for as long as the node runs: changes between their two steps, which need
    /// majorities of the old and of the new voters, and nodes that were added and got no vote.
    pub(super) async fn finish_changes(&self) {
        loop {
            if self.is_change_unfinished() {
                let guard = self.changing.lock().await;
                // Usually the task that began the change has taken the second step by now. If it is not possible yet,
                // the loop tries again. Adding no voters makes openraft take only that step.
                let second = ChangeMembers::AddVoterIds(BTreeSet::new());
                if self.is_change_unfinished() && self.change_members(&guard, second).await.is_ok()
                {
                    tracing::info!(event = "cluster_change_ended");
                }
            } else if self.has_promotable_nodes() && self.promote(BTreeSet::new()).await.is_ok() {
                tracing::info!(event = "cluster_change_ended");
            }
            tokio::select! {
                biased;
                () = self.membership.changed() => {}
                () = sleep(CATCH_UP_CHECK_INTERVAL) => {}
            }
        }
    }

    // While a single node grows into a cluster, `bootstrap` promotes all invited nodes together, so none is promoted
    // here.
    fn has_promotable_nodes(&self) -> bool {
        let is_leading =
            self.membership.leading_term().is_some() && !self.membership.standing().has_only_vote();
        is_leading && !self.promotable_nodes().is_empty()
    }

    fn is_change_unfinished(&self) -> bool {
        self.membership.leading_term().is_some() && self.membership.is_joint()
    }

    async fn remove(&self, guard: &ChangeGuard<'_>, id: u64) -> ChangeResult {
        if !self.membership.members().contains_key(&id) {
            return Err(ChangeError::NoMember(id));
        }
        let voters = self.membership.voters();
        if voters == [id] {
            return Err(ChangeError::Refused(format!(
                "node {id} cannot be removed, because it is the only one with a vote: add another node first"
            )));
        }
        if voters.contains(&id) {
            self.check_majority(&voters)?;
            let remaining: Vec<u64> = voters.into_iter().filter(|voter| *voter != id).collect();
            self.check_majority(&remaining)?;
            self.wait_for_current_majority(&remaining).await?;
            let removal = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
            return self.change_members(guard, removal).await;
        }
        self.change_members(guard, ChangeMembers::RemoveNodes(BTreeSet::from([id]))).await
    }

    /// A node that is still catching up responds, but cannot acknowledge new entries yet. A new leader does not know at
    /// once which nodes have caught up.
    async fn wait_for_current_majority(&self, voters: &[u64]) -> ChangeResult {
        let is_ready = |node: &&u64| **node == self.membership.node || self.is_ready(**node);
        let waiting = async {
            while 2 * voters.iter().filter(is_ready).count() <= voters.len() {
                self.membership.leading_term().ok_or(ChangeError::NoLeader)?;
                sleep(CATCH_UP_CHECK_INTERVAL).await;
            }
            Ok(())
        };
        let why = "after this removal, there would be no majority of nodes that have caught up: try again soon";
        timeout(READY_WAIT_MAX, waiting).await.map_err(|_| ChangeError::Refused(why.to_owned()))?
    }

    /// A change needs majorities of the old and of the new voters, and cannot be undone. Without them the cluster would
    /// stop to serve clients.
    fn check_majority(&self, voters: &[u64]) -> ChangeResult {
        let silent: Vec<String> =
            voters.iter().filter(|node| !self.is_responsive(**node)).map(u64::to_string).collect();
        if 2 * silent.len() < voters.len() {
            return Ok(());
        }
        let voters: Vec<String> = voters.iter().map(u64::to_string).collect();
        Err(ChangeError::Refused(format!(
            "there would be no majority of nodes {}; down: {}. Start the nodes that are down, and try again",
            voters.join(", "),
            silent.join(", ")
        )))
    }

    /// Whether another node will soon have every entry.
    pub(super) fn is_ready(&self, node: u64) -> bool {
        self.is_responsive(node) && self.is_nearly_current(node)
    }

    pub(super) fn is_nearly_current(&self, node: u64) -> bool {
        self.entries_missing(node).is_some_and(|missing| missing <= PROMOTION_LAG_MAX)
    }

    // Entries that are not committed do not count: many can be in flight. `None`: not known yet.
    pub(super) fn entries_missing(&self, node: u64) -> Option<u64> {
        let metrics = self.raft_metrics(Clone::clone);
        let matched = metrics.replication?.get(&node).copied().flatten()?;
        Some(metrics.local_committed?.index.saturating_sub(matched.index))
    }

    /// Gives a single node an address, so that others can join, and a new cluster id. Older copies of its data then
    /// belong to another cluster, and so does a copy that forms a cluster of its own.
    pub(super) async fn set_own_address(&self, peer: &str) -> ChangeResult {
        let own = self.membership.own_info();
        let existing = own.cluster.filter(|_| self.membership.members().len() > 1);
        let cluster = existing.unwrap_or_else(random);
        let member = Member { peer: peer.to_owned(), log: own.log, cluster };
        let guard = self.changing.lock().await;
        let change = ChangeMembers::SetNodes(BTreeMap::from([(own.node, member)]));
        self.change_members(&guard, change).await
    }
}

fn cannot_be_added(id: u64, peer: &str, why: &io::Error) -> ChangeError {
    ChangeError::Refused(format!("node {id} cannot be added at {peer}: {why}"))
}

fn to_change_result<T>(result: RaftResult<T>) -> ChangeResult {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        ))) => Err(ChangeError::Refused(
            "another change is in progress: try again when `tenure cluster status` shows that it has ended. It needs \
             majorities of the old and of the new members".to_owned(),
        )),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(why))) => {
            Err(ChangeError::Refused(why.to_string()))
        }
        Err(RaftError::APIError(_) | RaftError::Fatal(_)) => {
            Err(ChangeError::Unknown)
        }
    }
}
