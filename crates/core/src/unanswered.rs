//! Why a command got no answer. Every backend reports the same reasons.

use std::fmt;

/// Why a command was not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The command was not executed.
    #[error("unavailable: {0}")]
    Unavailable(Unready),
    /// The command may have been executed.
    #[error("the outcome is unknown")]
    Unknown,
}

/// Why a node cannot execute commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Unready {
    /// The node is still reading its log, or the state in the database.
    Starting,
    /// The node has no contact with a majority of the cluster, or its disk does not respond.
    NoQuorum,
    /// The disk or the database is full.
    StorageFull,
    /// Too many commands are queued already.
    Overloaded,
    /// The database does not respond.
    StoreDown,
    /// The database responds with an error: a permission or a table is missing, or a record cannot be read.
    StoreRefused,
    /// The database may have lost writes, and the answer depends on what other servers restore. The node stays ready.
    Recovering,
    /// The node is shutting down.
    Stopping,
}

impl Unready {
    /// The name of this reason in the HTTP API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Unready::Starting => "starting",
            Unready::NoQuorum => "no_quorum",
            Unready::StorageFull => "storage_full",
            Unready::Overloaded => "overloaded",
            Unready::StoreDown => "store_down",
            Unready::StoreRefused => "store_refused",
            Unready::Recovering => "recovering",
            Unready::Stopping => "draining",
        }
    }
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// This waiter gets no result: a newer connection sent the same request and gets it, or the result came too
/// late for this connection or is unknown. A retry of the request returns the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request was sent again with the same id, and only the newer one gets the response")]
pub struct Superseded;
