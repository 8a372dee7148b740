//! Elections and scheduled jobs. Views show their locks as what they are. Their clients
//! write the marks below into owners and notes, and `tenure-service` reads them.

use serde::{Deserialize, Serialize};

use crate::text::Note;

/// The first word of the owner of a candidate in an election, as in `candidate-7f3a`. A candidate waits for as long as
/// the leader is healthy, so its wait is no sign of a problem.
pub const CANDIDATE: &str = "candidate";
/// The first word of the owner of a run of a scheduled job, as in `once-7f3a`.
pub const JOB: &str = "once";

const FAILED: &str = "failed";
const EXIT_STATUS: &str = "failed, exit status ";
const STOPPED: &str = "stopped, ";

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

impl Note {
    /// This note, marked for the history: the task has failed.
    #[must_use]
    pub fn failed(&self, exit_status: Option<u8>) -> Self {
        match exit_status {
            Some(status) => Note::cleaned(&format!("{EXIT_STATUS}{status}: {self}")),
            None => Note::cleaned(&format!("{FAILED}: {self}")),
        }
    }

    /// This note, marked for the history: the task was stopped.
    #[must_use]
    pub fn stopped(&self, why: &str) -> Self {
        Note::cleaned(&format!("{STOPPED}{why}: {self}"))
    }
}
