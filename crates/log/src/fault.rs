//! Why a node cannot grant locks.

use std::fmt;

/// The cause behind [`Unready::NoQuorum`](tenure_core::Unready::NoQuorum).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A write or sync has failed, or takes too long.
    Disk,
    /// Too few nodes respond.
    NoMajority {
        /// The number of nodes with a vote.
        voters: usize,
        /// Those that do not respond.
        down: Vec<u64>,
    },
    /// A majority responds, but this node has no contact to a leader.
    NoLeader,
    /// Heartbeats of this leader arrive, but nothing can be sent to it.
    LeaderUnreachable(u64),
    /// This node lacks entries that were committed seconds ago.
    Behind,
    /// Commands of this node have had no result for seconds.
    Unanswered,
    /// This node is not a member any more.
    Removed,
    /// This node has applied entries that the others lack.
    Diverged,
    /// The cluster has a format version that this program does not know.
    TooOld,
    /// The leader has not raised the format version to one that this program writes.
    OldFormat,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Disk => f.write_str("the disk of this node fails or does not respond"),
            Fault::NoMajority { voters, down } => {
                let (answering, needed) = (voters - down.len(), voters / 2 + 1);
                let answer = if answering == 1 { "answers" } else { "answer" };
                let down = down.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
                write!(f, "{answering} of {voters} nodes {answer}, {needed} are needed; down: {down}")
            }
            Fault::NoLeader => {
                f.write_str("a majority answers, but this node has no contact to a leader: wait for the election, and check the peer ports if this lasts")
            }
            Fault::LeaderUnreachable(leader) => write!(
                f,
                "this node cannot reach the leader, node {leader}: check its peer port and the network"
            ),
            Fault::Behind => f.write_str(
                "this node is behind the leader: it is catching up, or its disk or network is too slow",
            ),
            Fault::Unanswered => f.write_str(
                "the commands of this node are not committed in time: check the network between the nodes, and their disks",
            ),
            Fault::Removed => f.write_str("this node was removed from the cluster: stop it"),
            Fault::TooOld => f.write_str(
                "the program of this node is too old for the cluster: install a newer version of Tenure",
            ),
            Fault::OldFormat => write!(
                f,
                "the cluster has not reached format version {}: if this lasts, remove the setting format_version on all nodes, \
                 and start or remove those that are down",
                tenure_core::FormatVersion::OLDEST_WRITTEN
            ),
            Fault::Diverged => f.write_str(
                "this node has entries that the others have lost (see `entries_forgotten` in its log messages)",
            ),
        }
    }
}
