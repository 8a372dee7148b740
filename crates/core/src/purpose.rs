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

/// Makes an acquire the place of a start in the lock's queue. The next start of its session takes over its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The same for starts that would do the same. One of them waits.
    pub group: u64,
    /// Whether the start runs only if the run in progress fails.
    pub is_standby: bool,
}
