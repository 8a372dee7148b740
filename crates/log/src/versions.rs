//! The versions of this node and its peers, and the format version that they agree on.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tenure_core::FormatVersion;
use tokio::sync::watch;

/// The program that a node runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Its version, for operators.
    pub version: Option<String>,
    /// The highest format version that it knows.
    pub format_max: FormatVersion,
}

impl Default for Program {
    fn default() -> Self {
        Program { version: None, format_max: FormatVersion::LATEST }
    }
}

/// What a node reports at a handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVersion {
    /// Its program.
    pub program: Program,
    /// The highest format version to which it lets the cluster rise.
    pub format_allowed: FormatVersion,
    /// The format version of its state.
    pub(crate) format: FormatVersion,
}

/// What this node knows of versions.
pub(crate) struct Versions {
    program: Program,
    allowed: FormatVersion,
    /// As of the last handshake with each.
    peers: Mutex<BTreeMap<u64, NodeVersion>>,
    unknown_format: watch::Sender<Option<FormatVersion>>,
}

impl Versions {
    /// `limit` holds the format version back.
    pub(crate) fn new(program: Program, limit: Option<FormatVersion>) -> Self {
        let limit = limit.unwrap_or(program.format_max).max(FormatVersion::OLDEST_WRITTEN);
        let allowed = limit.min(program.format_max);
        let (peers, unknown_format) = Default::default();
        Versions { program, allowed, peers, unknown_format }
    }

    /// The highest format version that this program knows.
    pub(crate) fn format_max(&self) -> FormatVersion {
        self.program.format_max
    }

    /// The highest format version to which this node lets the log rise.
    pub(crate) fn allowed(&self) -> FormatVersion {
        self.allowed
    }

    /// What this node reports while its state has this format.
    pub(crate) fn own(&self, format: FormatVersion) -> NodeVersion {
        NodeVersion { program: self.program.clone(), format_allowed: self.allowed, format }
    }

    /// `None`: this process has not reached that node.
    pub(crate) fn of_peer(&self, node: u64) -> Option<NodeVersion> {
        self.peers.lock().get(&node).cloned()
    }

    /// The highest format version that a peer knows, if it has been reached.
    pub(crate) fn format_max_of(&self, node: u64) -> Option<FormatVersion> {
        self.peers.lock().get(&node).map(|peer| peer.program.format_max)
    }

    /// Records the report of a node of the same cluster.
    pub(crate) fn record(&self, node: u64, version: NodeVersion) {
        if version.format > self.program.format_max {
            self.unknown_format.send_replace(Some(version.format));
        }
        self.peers.lock().insert(node, version);
    }

    /// The format version of the cluster, if this program is too old for it.
    pub(crate) fn unknown_format(&self) -> Option<FormatVersion> {
        *self.unknown_format.borrow()
    }

    /// Resolves once there is an [`unknown_format`](Self::unknown_format).
    pub(crate) async fn found_too_old(&self) {
        drop(self.unknown_format.subscribe().wait_for(Option::is_some).await);
    }
}

/// The format version that a cluster should have. `None` stands for a member that is down, which may return with any
/// program: it prevents a rise above the oldest version that is written.
pub(crate) fn agreed_format(members: &[Option<NodeVersion>]) -> FormatVersion {
    let allowed = members.iter().map(|member| Some(member.as_ref()?.format_allowed)).min();
    allowed.flatten().unwrap_or_default().max(FormatVersion::OLDEST_WRITTEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(allowed: u64) -> Option<NodeVersion> {
        let (format_allowed, format) = (FormatVersion::new(allowed), FormatVersion::FIRST);
        Some(NodeVersion { program: Program::default(), format_allowed, format })
    }

    #[test]
    fn format_rises_to_what_all_members_allow() {
        assert_eq!(agreed_format(&[member(12), member(11), member(13)]).get(), 11);
    }

    #[test]
    fn no_member_keeps_the_format_below_the_oldest_that_is_written() {
        for other in [None, member(9)] {
            assert_eq!(agreed_format(&[member(11), other]), FormatVersion::OLDEST_WRITTEN);
        }
    }
}
