//! How a run of a scheduled job has ended.

/// How a run of a scheduled job has ended; see [`Grant::finish`](crate::Grant::finish).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunOutcome {
    /// The work ended without an error.
    Finished,
    /// The work ended with an error.
    Failed {
        /// The exit status, if the work is a command.
        exit_status: Option<u8>,
        /// The error. The first 120 bytes are stored.
        detail: Option<String>,
    },
    /// The work did not reach its end, for this reason.
    Stopped(String),
    /// The work never began, so the next start may run in its place.
    NotBegun,
}
