//! The state of the cluster, for operators.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::context::ClusterContext;
use super::message::Request;
use crate::runtime::timeout;

/// How long a node waits for the leader's report.
const LEADER_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of the cluster as its leader sees it. `None` means not known, or not known yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The cluster id. `None`: the node is new.
    pub cluster: Option<u64>,
    /// The current leader.
    pub leader: Option<u64>,
    /// The current term.
    pub term: u64,
    /// Whether a membership change is in progress, which needs majorities of the old and of the new voters.
    pub changing: bool,
    /// The members, ordered by id.
    pub members: Vec<MemberReport>,
}

/// The state of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The node id.
    pub id: u64,
    /// Its address for connections between nodes.
    pub peer: String,
    /// Its role.
    pub role: Role,
    /// The last entry that it is known to have.
    pub matched: Option<u64>,
    /// The number of entries that it lacks.
    pub lag: Option<u64>,
    /// The time since its last message.
    pub silent_for: Option<Duration>,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It proposes the entries of the log.
    Leader,
    /// It has a vote.
    Follower,
    /// It has no vote yet, and is catching up.
    Learner,
}

impl Role {
    /// `leader`, `follower` or `learner`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Learner => "learner",
        }
    }
}

impl ClusterContext {
    /// This node's own view.
    pub(super) fn report(&self) -> Report {
        let (leadership, voters) = (self.membership.leadership(), self.membership.voters());
        let is_member = self.membership.member(self.membership.node).is_some();
        // A node without a majority, or one that was removed, only knows a former leader.
        let leader = leadership.leader.filter(|_| is_member && !self.has_no_quorum());
        let metrics = self.raft_metrics(Clone::clone);
        let members = self.membership.members().into_iter().map(|(id, member)| {
            let role = match leader {
                Some(leader) if leader == id => Role::Leader,
                _ if voters.contains(&id) => Role::Follower,
                _ => Role::Learner,
            };
            let known = metrics.replication.as_ref().and_then(|known| known.get(&id).copied());
            let matched = known.flatten().map(|matched| matched.index);
            // A follower leaves this to the leader. Without a leader, each node reports its own contacts.
            let knows_silence = metrics.replication.is_some() || leader.is_none();
            let silent_for = knows_silence.then(|| match id {
                id if id == self.membership.node => Duration::ZERO,
                id => self.connections.get(id, &member).silent_for(),
            });
            let lag =
                matched.map(|matched| metrics.last_log_index.unwrap_or(0).saturating_sub(matched));
            MemberReport { id, peer: member.peer, role, matched, lag, silent_for }
        });
        let members = members.collect();
        let cluster = self.membership.own_info().cluster;
        let changing = self.membership.is_changing();
        Report { cluster, leader, term: leadership.term, changing, members }
    }

    /// The leader's view, or this node's own if the leader cannot be reached.
    pub(super) async fn full_report(&self) -> Report {
        let leader =
            self.membership.leadership().leader.filter(|leader| *leader != self.membership.node);
        let Some(connection) = leader.and_then(|leader| self.connection(leader)) else {
            return self.report();
        };
        match timeout(LEADER_REPORT_TIMEOUT, connection.call(&Request::Report)).await {
            Ok(Ok(report)) => report,
            Ok(Err(_)) | Err(_) => self.report(),
        }
    }
}
