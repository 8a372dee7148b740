//! What a database supports, and what it guarantees.

/// What a driver's database supports. A missing feature is emulated or refused; a guarantee is never weakened without
/// a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// The name of the driver, as in a URL.
    pub driver: &'static str,
    /// The database notifies clients of changes. Otherwise the driver polls.
    pub native_watch: bool,
    /// The database delivers messages. Otherwise the driver stores them as rows.
    pub native_publish: bool,
    /// A watch reports the changes of all keys in one order. Otherwise only the changes of each key are ordered.
    pub total_order: bool,
    /// Whether reads are current.
    pub reads: Reads,
    /// What an acknowledged write survives with the present settings of the server.
    pub survives: Survives,
    /// Largest value in bytes; never above [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    pub value_bytes_max: usize,
    /// Settings of the server that weaken a guarantee, one sentence each.
    pub warnings: Vec<String>,
}

/// Whether reads are current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// A read returns all writes that were acknowledged before it.
    Fresh,
    /// A read can be stale: only a successful write confirms it.
    MayBeStale,
}

/// What an acknowledged write survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Survives {
    /// Not even the end of the process.
    Nothing,
    /// A crash of the process or of the machine, as long as its disk is intact; not a failover to a replica.
    Restart,
    /// The loss of a minority of the database's nodes.
    Failover,
}

impl Capabilities {
    /// Whether two clients can hold one lock after a failure. Such locks save duplicate work, but protect nothing.
    pub fn is_efficiency_only(&self) -> bool {
        // The servers restore the locks that Redis loses, or else it has a warning.
        (self.survives == Survives::Nothing && self.driver != "redis") || !self.warnings.is_empty()
    }
}
