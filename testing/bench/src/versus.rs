//! The plan of a comparison, and the comparison of system calls with those of Redis.

pub mod system_calls;

use std::path::PathBuf;
use std::time::Duration;

/// What to compare, and how long to take.
#[derive(Debug, Clone)]
pub struct Match {
    /// Our program.
    pub program: PathBuf,
    /// Runs of each kind, taken in turns; the median counts.
    pub rounds: usize,
    /// How long one run lasts.
    pub period: Duration,
    /// Locks that are held at once for the figure of memory.
    pub held_locks: usize,
}
