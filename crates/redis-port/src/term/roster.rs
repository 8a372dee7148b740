//! The nodes that have a term, and their queue for the right to execute. It is stored as JSON in one row. All of it is pure.

use serde::{Deserialize, Serialize};
use tenure_core::SessionId;

/// Host and port.
pub(crate) type Address = (String, u16);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster {
    /// The oldest first.
    pub(super) nodes: Vec<Node>,
    queue: Vec<Place>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Node {
    /// Random for each start of a server.
    pub(crate) id: u64,
    pub(crate) term: u64,
    /// Others remove the node only when this session has ended.
    pub(super) session: SessionId,
    /// The name of the master, while the node is a ready Sentinel.
    pub(crate) sentinel: Option<String>,
    /// `None`: it is no Sentinel, or has several.
    pub(crate) address: Option<Address>,
}

/// The place of a node in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) node: u64,
    /// Tells it from the places that the node has given up, which an old roster still shows.
    pub(super) number: u64,
    pub(super) access: Access,
}

/// How a node executes commands. The second includes the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Access {
    /// Beside other nodes.
    Shared,
    /// Alone.
    Exclusive,
}

impl Roster {
    /// Adds or updates a node. It keeps its position unless it has a new term, or becomes a Sentinel.
    pub(super) fn put(&mut self, node: Node, place: Option<Place>) {
        self.queue.retain(|stored| stored.node != node.id || Some(*stored) == place);
        self.queue.extend(place.filter(|place| !self.queue.contains(place)));
        let is_same = |stored: &Node| stored.term == node.term && stored.sentinel == node.sentinel;
        self.nodes.retain(|stored| stored.id != node.id || is_same(stored));
        match self.nodes.iter_mut().find(|stored| stored.id == node.id) {
            Some(stored) => *stored = node,
            None => self.nodes.push(node),
        }
    }

    pub(super) fn remove(&mut self, is_removed: impl Fn(&Node) -> bool) {
        for node in self.nodes.extract_if(.., |node| is_removed(node)) {
            self.queue.retain(|place| place.node != node.id);
        }
    }

    /// The node whose session this one checks. The first checks the last.
    pub(super) fn predecessor(&self, id: u64) -> Option<&Node> {
        let earlier = self.nodes.iter().take_while(|node| node.id != id).last();
        earlier.or(self.nodes.last()).filter(|node| node.id != id)
    }

    /// Whether the node with this place may execute. New places are added at the end, so that stays true while it has it.
    pub(super) fn is_granted(&self, place: Place) -> bool {
        self.queue.iter().find(|other| **other == place || other.excludes(place)) == Some(&place)
    }

    /// Whether another node waits until this granted place is given up.
    pub(super) fn is_awaited(&self, place: Place) -> bool {
        self.queue.iter().any(|other| other.excludes(place))
    }
}

impl Place {
    fn excludes(self, other: Place) -> bool {
        self != other && self.access.max(other.access) == Access::Exclusive
    }
}
