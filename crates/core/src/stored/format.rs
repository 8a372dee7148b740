//! The number of a format version. `versions.rs` has the table of what each adds.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The version of commands and stored data. A program reads all versions up to its [`LATEST`](Self::LATEST). The version
/// of a log or a database only rises, and nothing of a later version is written to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FormatVersion(u64);

impl FormatVersion {
    /// What every program knows.
    pub const FIRST: Self = FormatVersion(1);
    /// Adds nested requests and absent waiters.
    pub const NESTING: Self = FormatVersion(2);
    /// Adds shortening a grant.
    pub const SHORTEN: Self = FormatVersion(3);
    /// Adds ending only a delay.
    pub const END_DELAY: Self = FormatVersion(4);
    /// Adds attributes and tagged sections.
    pub const SECTIONS: Self = FormatVersion(5);
    /// Adds jobs.
    pub const JOBS: Self = FormatVersion(6);
    /// Adds Redis keys whose value changes, or is no plain string.
    pub const AMEND: Self = FormatVersion(7);
    /// Adds [`HistoryEntry::key`](crate::HistoryEntry::key).
    pub const HISTORY_KEYS: Self = FormatVersion(8);
    /// In a database, the record of a lock is compact, and has its tickets in pages if there are many.
    pub const PAGES: Self = FormatVersion(9);
    /// Adds starts that wait in the queue, and schedulers.
    pub const SCHEDULERS: Self = FormatVersion(9);
    /// Adds receipts, a new token for a new Redis value, and room for the Redis port's own row and sessions.
    pub const REDIS_HOLDERS: Self = FormatVersion(9);
    /// Adds [`Convert::if_token`](crate::Convert::if_token).
    pub const CONDITIONAL_DOWNGRADE: Self = FormatVersion(9);
    /// Adds transactions. No node of the Redis port expects to execute alone.
    pub const TRANSACTIONS: Self = FormatVersion(10);
    /// Adds [`Attributes::opens_at`](crate::Attributes::opens_at).
    pub const DATED_DELAYS: Self = FormatVersion(10);
    /// Adds the dates by which API keys expire.
    pub const KEY_DATES: Self = FormatVersion(11);
    /// Tokens are above the date in microseconds.
    pub const DATED_TOKENS: Self = FormatVersion(11);
    /// A job's new interval counts from its last scheduled run.
    pub const NEW_INTERVALS: Self = FormatVersion(11);
    /// The highest version that this program knows.
    pub const LATEST: Self = Self::KEY_DATES;
    /// The version that the last release writes. Data of a lower version is raised to it before a client's command is executed.
    pub const OLDEST_WRITTEN: Self = Self::TRANSACTIONS;

    /// The lowest version of the record of a lock. It stores no commands, so all versions without sections are the same for it.
    pub const FIRST_OF_RECORDS: Self = Self::END_DELAY;

    /// The version with this number, which may be that of a later program.
    pub const fn new(number: u64) -> Self {
        FormatVersion(number)
    }

    /// Its number.
    pub const fn get(self) -> u64 {
        self.0
    }

    pub(crate) fn has_room_for_redis_port(self) -> bool {
        self >= Self::REDIS_HOLDERS
    }

    pub(crate) fn has_history_keys(self) -> bool {
        self >= Self::HISTORY_KEYS
    }
}

impl Default for FormatVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FormatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
