//! The changes that an operator can make to a cluster, and their errors.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A change of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// Adds a node. It must be running, with an empty directory. It replaces a member with the same id and address.
    Add {
        /// The node id.
        id: u64,
        /// Its address for connections between nodes.
        peer: String,
    },
    /// Removes a node, running or not.
    Remove {
        /// The node id.
        id: u64,
    },
    /// Makes another node the leader.
    TransferLeadership {
        /// The new leader. `None`: the most up-to-date node that responds.
        to: Option<u64>,
    },
}

impl fmt::Display for ClusterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterChange::Add { id, peer } => write!(f, "add {id}={peer}"),
            ClusterChange::Remove { id } => write!(f, "remove {id}"),
            ClusterChange::TransferLeadership { to: Some(to) } => write!(f, "transfer {to}"),
            ClusterChange::TransferLeadership { to: None } => f.write_str("transfer"),
        }
    }
}

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    /// There is no member with this id.
    #[error("node {0}: the cluster has no such member; `tenure cluster status` lists them")]
    NoMember(u64),
    /// The change was rejected. The text gives the reason and the remedy.
    #[error("{0}")]
    Refused(String),
    /// There is no leader to make the change. The cluster is unchanged.
    #[error("no leader can be reached")]
    NoLeader,
    /// The change may have been made, or may still be made. The [`Report`](crate::Report) shows the current members.
    #[error("it is not known whether the cluster changed: check with `tenure cluster status`")]
    Unknown,
}

pub(super) type ChangeResult = Result<(), ChangeError>;
