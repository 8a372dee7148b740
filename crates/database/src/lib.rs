//! Tenure over a database: the rules of `tenure-core`, applied to records that are written by compare-and-swap.
//!
//! Any number of coordinators use one database. They share only its records, and keep nothing but caches. To change a
//! lock, a coordinator decodes its record into a small state machine, applies the waiting commands, and writes the
//! record back if no other coordinator changed it meanwhile. `docs/design/database.md` explains why this is safe
//! without comparing clocks.

#[cfg(not(unix))]
compile_error!(
    "locks in a database need Unix: turn off these features, and connect to a Tenure server"
);

mod answers;
mod conditional_write;
mod context;
mod coordinator;
mod database;
mod error;
mod feed;
mod injected_bug;
#[cfg(feature = "injected-bugs")]
mod inspect;
mod locks;
mod metrics;
mod options;
mod record;
mod rows;
mod sessions;
mod status;
mod timers;
mod watcher;

pub use database::Database;
pub use error::OpenError;
pub use feed::{Event, Subscription};
#[cfg(feature = "injected-bugs")]
pub use injected_bug::InjectedBug;
#[cfg(feature = "injected-bugs")]
pub use inspect::{Inspected, inspect};
pub use locks::outcome::{Outcome, Reply};
pub use metrics::Metrics;
#[cfg(feature = "injected-bugs")]
pub use options::Settings;
pub use options::{Observer, Options, Scope, SystemRuntime};
pub use status::DatabaseStatus;
