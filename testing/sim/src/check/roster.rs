//! A node of the Redis port confirms its enrollment only while the stored roster lists it. Afterwards, clients are sent to
//! another node, and a late command could end their locks.

use std::collections::BTreeMap;

use super::violation::{Finding, violated};

/// The ID of a node, and the number of its enrollment.
type Entry = (u64, u64);

/// Each entry that the roster has had, with the true time of its removal.
#[derive(Default)]
pub(crate) struct RosterHistory(BTreeMap<Entry, Option<u64>>);

impl RosterHistory {
    pub(super) fn committed(&mut self, json: &str, now: u64) {
        let mut roster: serde_json::Value = serde_json::from_str(json).expect("it is JSON");
        let nodes: Vec<tenure_roster::Node> =
            serde_json::from_value(roster["nodes"].take()).expect("it has nodes");
        let listed = Vec::from_iter(nodes.iter().map(|node| (node.id, node.enrollment)));
        for (_, removed) in self.0.iter_mut().filter(|(entry, _)| !listed.contains(entry)) {
            removed.get_or_insert(now);
        }
        self.0.extend(listed.into_iter().map(|entry| (entry, None)));
    }

    /// A node was asked at this true time, and has confirmed its enrollment.
    pub(crate) fn confirmed(&self, entry: Entry, asked_at: u64) -> Finding {
        match self.0.get(&entry) {
            Some(removed) if removed.is_none_or(|at| asked_at <= at) => Ok(()),
            removed => violated(
                "roster",
                format!("{entry:?} is confirmed at {asked_at}; removed: {removed:?}"),
            ),
        }
    }
}
