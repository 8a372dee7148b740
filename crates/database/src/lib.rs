//! Tenure over a database: the rules of `tenure-core`, applied to records that are written by compare-and-swap.
//!
//! A [`Database`] is the handle of one *coordinator*. Any number of them use one database. They share only its records, and keep
//! nothing but caches, so each can serve any client and any of them can crash. There is one record for each lock, session and
//! row.
//!
//! # The way of a command
//!
//! 1. [`Database::submit`] passes the command to the part that owns its record: `locks`, `sessions` or `rows`.
//! 2. Each lock has one *worker*. It takes the commands that have arrived, in their order, as one batch. A command stays in
//!    that queue if its caller disconnects.
//! 3. The worker decodes the last known record into a small state machine and applies the batch (`locks/worker/decide.rs`, a pure
//!    function).
//! 4. It writes the result on the condition that the record is unchanged. After a conflict it reads and decides again. A write
//!    without a response is repeated until its outcome is known (`conditional_write.rs`).
//! 5. Only then do the callers get their answers. An answer without a write, such as a refusal, needs a read that began after
//!    the command arrived.
//!
//! A request that must wait is stored in the record's queue, and its caller gets an [`Outcome`]. Any coordinator can write the
//! grant. The one with the client's connection sees it, confirms it by a write of its own, and resolves the outcome. A request
//! for several locks acquires them one after the other, in the order of their names.
//!
//! # Time
//!
//! Coordinators never compare clocks. Each measures on its own clock how long it has seen a deadline unchanged, and ends the
//! grant or session by a conditional write after a whole TTL. A renewal changes the record, so that write then conflicts.
//! Clock, timers, random numbers and tasks all come from the [`Runtime`](tenure_runtime::Runtime) in the [`Options`].
//!
//! # Lost writes
//!
//! If the driver reports that the database may have lost writes, grants `pause`. Each coordinator writes back what it remembers
//! (`coordinator/restore.rs`), and the `registry` of servers tells when all have done so.
//!
//! # Overload
//!
//! Each call of the database belongs to a *flow*: a class of work, an activity and an API key. It is an argument of the call. The `dispatcher` decides by flows
//! which call runs next, and a worker fills its batch from all flows. Background work waits for its `maintenance_timers`.
//! Between coordinators, the last writer of a busy record `yields` to one that keeps conflicting.
//!
//! # Changes
//!
//! With [`Scope::All`], the coordinator of a server, the `watcher` follows all records. It updates the caches, wakes workers, and
//! adds the changes to a buffer from which each [`Subscription`] reads. With [`Scope::Own`], a program without a server watches
//! only the locks that it waits for. A subscription that the buffer cannot serve has a watch of its own.
//!
//! `coordinator.rs` lists the parts and the order of their mutexes. `docs/design/database.md` explains why the scheme is safe.

#[cfg(not(unix))]
compile_error!(
    "locks in a database need Unix: turn off these features, and connect to a Tenure server"
);

mod answers;
mod checkpoint;
mod conditional_write;
mod context;
mod coordinator;
mod database;
mod delays;
mod deleted_tokens;
mod dispatcher;
mod error;
mod feed;
mod injected_bug;
#[cfg(feature = "injected-bugs")]
mod inspect;
mod locks;
mod maintenance_timers;
mod meta;
mod metrics;
mod options;
mod pause;
mod record;
mod registry;
mod rows;
mod sessions;
mod single_flight;
mod status;
mod timers;
mod watch_progress;
mod watcher;
mod yields;

pub use database::Database;
pub use error::OpenError;
pub use feed::{Event, Subscription};
#[cfg(feature = "injected-bugs")]
pub use injected_bug::InjectedBug;
#[cfg(feature = "injected-bugs")]
pub use inspect::{Inspected, Inspector};
pub use locks::overdue::Overdue;
pub use locks::worker::outcome::{Outcome, Reply};
pub use metrics::{Metrics, RestoredCounts};
#[cfg(feature = "injected-bugs")]
pub use options::Settings;
pub use options::{Observer, Options, Scope};
pub use status::DatabaseStatus;
