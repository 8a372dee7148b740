//! Elections and scheduled jobs. Views show their locks as what they are.

use serde::{Deserialize, Serialize};

/// What a lock is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Its holder is the leader.
    Election,
    /// Its holder runs a scheduled job.
    Job,
}

/// How a run of a scheduled job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunEnd {
    /// The task ended without an error.
    Finished,
    /// The task reported an error, with this exit status if it is a command.
    Failed(Option<u8>),
    /// The task did not reach its end.
    Stopped,
}
