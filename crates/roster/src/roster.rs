//! The enrolled nodes, which are stored as JSON in one row. All of it is pure.

use serde::{Deserialize, Serialize};
use tenure_core::SessionId;

/// Host and port.
pub type Address = (String, u16);

/// How a node answers as a Sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sentinel {
    /// The name of the master.
    pub name: String,
    /// Host and port of this node; `None`: those that the client has connected to.
    pub advertise: Option<Address>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// The oldest first.
    pub(crate) nodes: Vec<Node>,
    /// Nodes of version 0.7.0 cannot read a roster without this field.
    #[serde(skip_deserializing)]
    queue: [(); 0],
}

/// An enrolled node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Random for each start of a server.
    pub id: u64,
    /// How many enrollments it has had before.
    #[serde(rename = "term")]
    pub enrollment: u64,
    /// Others remove the node only when this session has ended.
    pub(crate) session: SessionId,
    /// The name of the master, while the node is a ready Sentinel.
    pub sentinel: Option<String>,
    /// `None`: it is no Sentinel, or has several.
    pub address: Option<Address>,
}

impl Roster {
    /// Adds or updates a node. It keeps its position unless it has a new enrollment, or becomes a Sentinel.
    pub(crate) fn put(&mut self, node: Node) {
        let is_same = |stored: &Node| {
            stored.enrollment == node.enrollment && stored.sentinel == node.sentinel
        };
        self.nodes.retain(|stored| stored.id != node.id || is_same(stored));
        match self.nodes.iter_mut().find(|stored| stored.id == node.id) {
            Some(stored) => *stored = node,
            None => self.nodes.push(node),
        }
    }

    pub(crate) fn remove(&mut self, is_removed: impl Fn(&Node) -> bool) {
        self.nodes.retain(|node| !is_removed(node));
    }

    /// The node whose session this one checks. The first checks the last.
    pub(crate) fn predecessor(&self, id: u64) -> Option<&Node> {
        let earlier = self.nodes.iter().take_while(|node| node.id != id).last();
        earlier.or(self.nodes.last()).filter(|node| node.id != id)
    }
}
