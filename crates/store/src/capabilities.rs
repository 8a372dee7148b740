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
    /// How the driver serves calls.
    pub calls: CallLimits,
}

/// How many calls and keys a driver serves at once, and what its calls wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// How many reads, writes and messages it serves at once, beside its watches; at least 1. Further calls wait in the order
    /// of their arrival, so a caller with priorities holds them back.
    pub calls_max: usize,
    /// Most keys of one [`get_batch`](crate::Store::get_batch) or [`write_batch`](crate::Store::write_batch). 1: the driver
    /// has no batches.
    pub batch_keys_max: usize,
    /// Whether another transaction can lock a row, and a batch skips a write over a revision only for that reason.
    /// [`write_if`](crate::Store::write_if) waits for such a row; a batch of one write, of any size, does not.
    pub skips_locked_rows: bool,
    /// Whether a batch keeps other writes waiting until its commit is durable, whatever their keys. More than one batch at a
    /// time then gains nothing.
    pub commits_in_turn: bool,
    /// Whether repeated reads of a key show a change sooner than a watch does, and delay no write.
    pub favours_polling: bool,
}

impl CallLimits {
    /// The same for a store whose batches are not used.
    #[must_use]
    pub fn without_batches(self) -> Self {
        CallLimits { batch_keys_max: 1, skips_locked_rows: false, commits_in_turn: false, ..self }
    }
}

/// For a driver without a pool and without batches.
impl Default for CallLimits {
    fn default() -> Self {
        CallLimits {
            // Enough to keep a distant database busy, and few enough that a further call waits only briefly there.
            calls_max: 128,
            batch_keys_max: 1,
            skips_locked_rows: false,
            commits_in_turn: false,
            favours_polling: false,
        }
    }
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
