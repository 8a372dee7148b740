//! How a node is configured for a cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::transport::Transport;

/// How a node is configured for a cluster.
#[derive(Clone)]
pub struct Cluster {
    /// The node id. After a loss of data, the node must be added again.
    pub node: u64,
    /// The address of each node, this one included, for connections between nodes. Start all nodes of a new cluster with the
    /// same addresses; node 1 forms it. Later the list is read by a node without data, by a single node, which invites
    /// the others, and to call a node 1 that was removed.
    pub peers: BTreeMap<u64, String>,
    /// Opens the connections between nodes.
    pub transport: Arc<dyn Transport>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("node", &self.node)
            .field("peers", &self.peers)
            .finish_non_exhaustive()
    }
}
