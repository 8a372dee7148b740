//! The status and the capabilities of a backend.

use std::collections::BTreeMap;

use tenure_core::{Unready, limits};

/// What a reply waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The disk of the log.
    Disk,
    /// Nothing: the data ends with the process.
    Memory,
    /// The commit of the database.
    Database,
}

impl Durability {
    /// `disk`, `memory` or `database`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Durability::Disk => "disk",
            Durability::Memory => "memory",
            Durability::Database => "database",
        }
    }
}

/// The status of a backend.
#[derive(Clone, Debug, PartialEq)]
pub struct BackendStatus {
    /// Whether it can serve requests.
    pub ready: bool,
    /// Why not. With a full disk a log still serves releases and renewals.
    pub reason: Option<Unready>,
    /// The cause, for people, if the reason has several.
    pub cause: Option<String>,
    /// What its replies wait for.
    pub durability: Durability,
    /// The id of this node in the cluster; 0 over a database.
    pub node: u64,
    /// The term of the log's leader; 0 over a database.
    pub term: u64,
    /// Whether the log belongs to a cluster, or can.
    pub cluster: bool,
    /// Which database; `None`: a log.
    pub store: Option<&'static str>,
    /// The promises that the database does not keep with its settings, each with the setting to change.
    pub warnings: Vec<String>,
    /// Whether the database may lose acknowledged writes: then locks save work, but do not protect data.
    pub efficiency_only: bool,
}

impl BackendStatus {
    /// `log` or `database`.
    pub fn backend(&self) -> &'static str {
        if self.store.is_some() { "database" } else { "log" }
    }

    /// Whether other servers may have the same locks: those of a cluster, or over the same database.
    pub fn is_shared(&self) -> bool {
        self.cluster || self.store.is_some()
    }

    /// Most waiters of one lock.
    pub fn queue_max(&self) -> usize {
        if self.store.is_some() { limits::RECORD_QUEUE_MAX } else { limits::QUEUE_MAX }
    }

    /// The capabilities of the backend, for clients that work with several.
    pub fn capabilities(&self) -> BTreeMap<String, bool> {
        let is_log = self.store.is_none();
        let can = [
            // Over a database only between owners at the same server or program.
            ("deadlock_detection", is_log),
            // Over a database locks are acquired one by one, and released if one is refused.
            ("many_at_once", is_log),
            // Over a database only the changes of each lock are ordered.
            ("ordered_changes", is_log),
            ("cluster", self.cluster),
            ("efficiency_only", self.efficiency_only),
        ];
        can.into_iter().map(|(name, can)| (name.to_owned(), can)).collect()
    }
}
