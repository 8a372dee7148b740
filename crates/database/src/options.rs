//! Options of a database backend.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Change, FormatVersion};
use tenure_runtime::Runtime;
use tenure_store::Store;

use crate::checkpoint::CHECKPOINT_INTERVAL_MIN;
use crate::injected_bug::InjectedBug;

/// Records with changes that are kept, unless the settings have another limit.
const CHANGES_KEPT_MAX: usize = 100_000;

/// Idle locks whose decoded records a server keeps.
const IDLE_LOCKS_CACHED_MAX: usize = 1_024;

/// With more tickets than this in a record, they are moved to a page.
const INLINE_TICKETS_MAX: usize = 12;

/// Most pages are deleted sooner, by the writer that drops them.
const PAGE_CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Receives changes as they are observed, in the order of each lock's record. It is called on a task of the backend
/// and must not block.
pub type Observer = Arc<dyn Fn(&[Change]) + Send + Sync>;

/// How a database backend is opened.
pub struct Options {
    /// The database.
    pub store: Arc<dyn Store>,
    /// Which records are observed.
    pub scope: Scope,
    /// Clock, random numbers and tasks.
    pub runtime: Arc<dyn Runtime>,
    /// Receives changes; used only with [`Scope::All`].
    pub observer: Option<Observer>,
    /// Raises the database to this format version. `None`: a new database gets the latest, and an existing one rises only to
    /// [`FormatVersion::OLDEST_WRITTEN`].
    pub format_version: Option<FormatVersion>,
}

/// Which records are observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All records: a server. It ends expired sessions and grants even if no client waits for them.
    All,
    /// Only the records that are used: a program without a server.
    Own,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("scope", &self.scope).finish_non_exhaustive()
    }
}

/// Settings that are no options: the constructor or the simulation chooses them.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(
    not(feature = "injected-bugs"),
    expect(unreachable_pub, reason = "only the simulation uses it")
)]
pub struct Settings {
    /// How many writes with changes are kept for readers that reconnect.
    pub changes_kept: usize,
    /// The shortest time between a write and a periodic checkpoint.
    pub checkpoint_interval_min: Duration,
    /// How many idle locks a server keeps decoded.
    pub idle_locks_cached: usize,
    /// How many tickets a record has beside its pages.
    pub inline_tickets_max: usize,
    /// How often a server checks whether a page is still needed.
    pub page_check_interval: Duration,
    /// Whether the process lives only as long as one program, so that a pause cannot count on its restore.
    pub is_short_lived: bool,
    /// A bug to inject, so that the simulation can verify its checks.
    pub injected_bug: Option<InjectedBug>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            changes_kept: CHANGES_KEPT_MAX,
            checkpoint_interval_min: CHECKPOINT_INTERVAL_MIN,
            idle_locks_cached: IDLE_LOCKS_CACHED_MAX,
            inline_tickets_max: INLINE_TICKETS_MAX,
            page_check_interval: PAGE_CHECK_INTERVAL,
            is_short_lived: false,
            injected_bug: None,
        }
    }
}
