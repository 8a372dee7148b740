//! Elections and scheduled jobs in views.

use serde::{Deserialize, Serialize};
use tenure_core::{Purpose, RunEnd};
use utoipa::ToSchema;

use crate::code::names;

names! {
    /// What a lock is used for.
    PurposeName {
        /// Its holder is the leader.
        Election = "election",
        /// Its holder runs a scheduled job.
        Job = "job",
    }
}

impl From<Purpose> for PurposeName {
    fn from(purpose: Purpose) -> Self {
        match purpose {
            Purpose::Election => PurposeName::Election,
            Purpose::Job => PurposeName::Job,
        }
    }
}

/// The result of one run of a scheduled job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Run {
    /// How it ended.
    pub outcome: RunOutcome,
    /// The exit status of a command that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_status: Option<u8>,
}

names! {
    /// How a run ended.
    RunOutcome {
        /// Without an error.
        Finished = "finished",
        /// With an error.
        Failed = "failed",
        /// Before its end: by a signal, a time limit, a crash or the loss of the lock.
        Stopped = "stopped",
    }
}

impl From<RunEnd> for Run {
    fn from(end: RunEnd) -> Self {
        let (outcome, exit_status) = match end {
            RunEnd::Finished => (RunOutcome::Finished, None),
            RunEnd::Failed(exit_status) => (RunOutcome::Failed, exit_status),
            RunEnd::Stopped => (RunOutcome::Stopped, None),
        };
        Run { outcome, exit_status }
    }
}
