//! Which ticket was requested under which.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::id::TicketId;

/// The parent of each ticket that was requested under another one. The parent is always older, so there are no cycles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Nested {
    parents: BTreeMap<TicketId, TicketId>,
    /// The entries of `parents` as pairs of parent and child, to find the children of a ticket.
    children: BTreeSet<(TicketId, TicketId)>,
}

impl Nested {
    pub(crate) fn insert(&mut self, id: TicketId, parent: TicketId) {
        if parent < id && !self.parents.contains_key(&id) {
            self.parents.insert(id, parent);
            self.children.insert((parent, id));
        }
    }

    /// Removes an ended ticket. Its children may still exist.
    pub(crate) fn remove(&mut self, id: TicketId) {
        if let Some(parent) = self.parents.remove(&id) {
            self.children.remove(&(parent, id));
        }
    }

    pub(crate) fn parent(&self, id: TicketId) -> Option<TicketId> {
        self.parents.get(&id).copied()
    }

    pub(crate) fn children(&self, id: TicketId) -> impl Iterator<Item = TicketId> + '_ {
        self.children.range((id, TicketId(0))..=(id, TicketId(u64::MAX))).map(|(_, child)| *child)
    }
}

impl Serialize for Nested {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.parents.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Nested {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parents = BTreeMap::<TicketId, TicketId>::deserialize(deserializer)?;
        let children = parents.iter().map(|(id, parent)| (*parent, *id)).collect();
        Ok(Nested { parents, children })
    }
}
