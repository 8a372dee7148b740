//! The log backend: a durable, replicated log of commands for the lock rules of `tenure-core`.
//!
//! [`Log::open`] starts a node on a directory. [`Log::submit`] writes a command to the log, and returns the reply once it is
//! durable and applied. Commands that arrive while one write is synced form the next write, so many callers share a sync, and
//! a single caller waits for no other.
//!
//! ```
//! use tenure_core::{Acquire, Answer, Command};
//! use tenure_log::{Log, Options};
//! use std::time::Duration;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let log = Log::open(Options::memory()).await?;
//! let deploy = Acquire::exclusive("deploy", Duration::from_secs(30));
//! let reply = log.submit(Command::Acquire(Box::new(deploy))).await?;
//! assert!(matches!(reply.answer, Answer::Granted(_)));
//! log.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # The way of a command
//!
//! 1. [`Log::submit`] puts the command into the `queue`. Everything after that runs on the log's own thread.
//! 2. The `proposer` drains the queue into one batch, adds the time (`clock`), and proposes it as one Raft entry. A single node
//!    is a cluster of one. In a larger `cluster`, each node forwards its batches to the leader.
//! 3. The Raft library, openraft, calls the adapters in `raft`. The log store appends the entry to the write-ahead log (`wal`)
//!    and syncs it, on another thread if this one has other work.
//! 4. Once the entry is committed, the state machine applies it to the rules, sends the replies, resolves the [`Outcome`]s of
//!    waiters, and appends the changes to the `feed`.
//!
//! Time passes only by entries. While anything has a deadline, the proposer writes a tick at that deadline, and at least once a
//! second. [`Log::read`] writes nothing: it reads the applied state.
//!
//! From time to time the whole state is written as a `snapshot`, and old segments of the log are freed. A start reads the newest
//! snapshot and replays the rest. A further thread, the `monitor`, fails pending requests when the disk hangs.
//!
//! Time, tasks and random numbers come only from `runtime`, and files only from `disk`, so tests and the simulation can replace
//! them.
//!
//! # When a waiter disconnects
//!
//! Dropping an [`Outcome`] becomes a command, because all nodes must decide alike:
//!
//! | the client | single node | cluster |
//! | --- | --- | --- |
//! | cannot return | `Detach` ends the request | `Detach` ends the request |
//! | is in a session, and its connection broke | `Absent` lets others overtake it, and releases an undelivered grant | `Absent`, but the grant stays: another node may have delivered it |
//! | can return otherwise | `Detach` with `returning` keeps the request for the client | `AnnounceListeners` reports that this node has lost the client |
//!
//! `docs/design/log.md` describes the files and what a crash may leave in them.

mod backup;
mod clock;
mod cluster;
mod disk;
mod envelope;
mod error;
mod fault;
mod feed;
mod forwarded_batches;
mod injected_bug;
mod log;
mod metrics;
mod monitor;
mod node;
mod options;
mod outcome;
mod proposal;
mod proposer;
mod queue;
mod raft;
mod runtime;
mod snapshot;
mod status;
mod stored_state;
mod versions;
mod wal;

pub use backup::{Backup, RestoreError, Restored, restore, restore_input};
pub use cluster::broadcast::{MessageHandler, RemoteMessage};
pub use cluster::change::{ChangeError, ClusterChange};
pub use cluster::config::Cluster;
pub use cluster::report::{MemberReport, Report, Role};
pub use cluster::transport::{Accepting, Opening, Stream, Transport};
pub use disk::create_directory;
#[cfg(feature = "simulated")]
pub use disk::fault::{FaultDisk, Faults};
pub use error::OpenError;
pub use fault::Fault;
pub use feed::{Cursor, Event, InvalidCursor, Subscription};
#[cfg(feature = "simulated")]
pub use injected_bug::InjectedBug;
pub use log::Log;
pub use metrics::{Histogram, Metrics};
pub use options::{Observer, Options, Storage};
pub use outcome::{Outcome, Reply};
#[cfg(feature = "simulated")]
pub use runtime::{Simulation, Sleep, simulate};
pub use status::{Durability, NodeStatus};
pub use tenure_core::{SubmitError, Superseded, Unready};
pub use versions::{NodeVersion, Program};
pub use wal::identity::has_log;
