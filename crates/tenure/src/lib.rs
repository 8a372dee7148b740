//! Distributed locks: exclusive, shared, semaphores and several locks at once, with fencing tokens, fair queues and
//! deadlock detection. Besides them tables, change feeds, resources and messages. The locks are kept by a Tenure
//! server, by a database, or by this program.
//!
//! ```
//! use std::time::Duration;
//! use tenure::Tenure;
//!
//! # async fn write_invoice(_token: tenure::Token) -> Result<(), Box<dyn std::error::Error>> { Ok(()) }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let tenure = Tenure::connect("memory:").await?; // or http://…, postgres://…, file:DIRECTORY
//! let secs = Duration::from_secs;
//! let grant = tenure.lock("billing/42").ttl(secs(30)).wait(secs(5)).note("invoice run").acquire().await?;
//! write_invoice(grant.token()).await?; // the guarded resource refuses lower tokens
//! grant.release().await?; // a dropped grant is released in the background
//! # tenure.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A lock cannot stop a program that was paused, nor a request that is on its way. Only the guarded resource can, by
//! refusing each token that is lower than the highest it has seen. The library does the rest: [`Grant::protect`]
//! drops the work before the lock can be granted to another client.
//!
//! | To | use |
//! | --- | --- |
//! | acquire and hold locks | [`Tenure::lock`], [`Request`], [`Grant`] |
//! | take any free member of a pool | [`Tenure::any_lock`] |
//! | stop work at a loss, a recall or a shutdown | [`Grant::stopped`], [`Tenure::close`] |
//! | run a task once per hour, in one of many programs | [`Tenure::scheduled`], [`Tenure::once`] |
//! | elect a leader | [`Tenure::election`] |
//! | store rows with conditional writes | [`Tenure::table`] |
//! | work on objects in another system, one program at a time | [`Tenure::resources`] |
//! | send messages | [`Tenure::topics`] |
//! | look at locks | [`Tenure::why`], [`Tenure::list`] |
//! | follow changes, also over restarts | [`Tenure::changes`], [`Consumer`], [`Table::sync`] |
//! | act as an operator | [`Tenure::admin`] |
//! | manage leases without renewal | [`Tenure::raw`] |
//! | write programs without async | `blocking` (feature) |
//! | test how a program handles outages | `testing` (feature) |
//!
//! All types are `Send` and `Sync`, and work with any async executor. Each future may be dropped at any `await`:
//! nothing that it has requested stays behind.
//!
//! Import names one by one: after `use tenure::*`, the type [`Sync`](struct@Sync) hides the trait of that name.
//!
//! # Connections
//!
//! All calls and streams of a [`Tenure`] share one WebSocket. If a proxy refuses it or passes on no data, there are up
//! to 16 connections for acquires and small writes, 16 for releases,
//! 48 for reads and large writes, 32 for renewals, and one for each stream and for each session with a grant or waiter.
//!
//! Waiters in a session send nothing while they wait. A waiter with its own `ttl` keeps a request open, and the
//! library checks its server every 3 s. Without a WebSocket, 96 such waiters get a connection each; further ones poll
//! about once a second and keep their positions.
//!
//! On a slow network, a large response delays the others on the WebSocket, and the library moves to a new connection.
//! For a minute after any move, reads, operations that return a value, and new streams of rows or resources get
//! connections of their own. There, a response can take any time, unless it stops for 6 s.
//!
//! A slowly read stream delays no other call. Beyond a buffer of 8 MiB, the library reopens it when the program has
//! caught up: changes continue from their cursor, and topics report a gap.
//!
//! For contributors: `src/internal.rs` explains how the parts work together.

#[cfg(feature = "blocking")]
pub mod blocking;
pub mod config;
pub mod raw;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod simulation;
#[cfg(feature = "testing")]
pub mod testing;

mod admin;
mod backup;
mod changes;
mod connect;
mod election;
mod error;
mod grant;
mod host_zone;
mod internal;
mod once;
mod owner;
mod reachability;
mod recall;
mod request;
mod resources;
mod run_outcome;
mod session;
mod stop;
mod table;
mod tenure;
mod text;
mod topics;

pub use admin::{Admin, Whose};
pub use backup::Backup;
pub use changes::{ChangeStream, Changes, Consumer, Cursor, DispatchError, Event};
pub use connect::{Connect, RETRY_DEFAULT, SESSION_TTL_DEFAULT};
pub use election::{Election, Leader, Leaders, Leadership};
pub use error::{
    AcquireError, ConnectError, Cycle, Error, Force, GrantError, Held, Loss, LossReason, Refusal,
    ReleaseError, RunError, SERVER_TOO_OLD, SessionEnd,
};
pub use grant::handle::GrantHandle;
pub use grant::upgrade::UpgradeError;
pub use grant::{Grant, State};
#[doc(hidden)]
pub use host_zone::host_time_zone;
#[doc(hidden)]
pub use internal::job_start::JobNotice;
pub use internal::url::BadUrl;
pub use once::{Once, Turn};
pub use owner::Owner;
pub use reachability::{Outage, Reachability};
pub use recall::Recall;
pub use request::{Attempt, Request, Wanted};
pub use resources::{
    Backend, BackendError, BeginError, Busy, ControlError, Controller, Found, Op, Orphans, Policy,
    Resources, Work, WorkError,
};
pub use run_outcome::RunOutcome;
pub use session::{CLOSE_LIMIT_DEFAULT, Session};
pub use stop::Stop;
pub use table::{Entry, Expected, Row, Rows, Sync, Table, TableCopy, Tables, WriteError};
pub use tenure::Tenure;
pub use text::IntoText;
pub use topics::{Dispatch, Message, PublishError, Subscription, TopicEvent, Topics};

/// The JSON types of the HTTP API, which views, lists and operators' actions return.
pub use tenure_api as api;
pub use tenure_api::{
    Code, Holder, LockView, Locks, LocksQuery, OperationName, Published, Seconds, StatusName,
};
pub use tenure_core::{
    BadText, KeyName, Lease, LockName, Note, Permits, RequestId, Revision, RowKey, SessionHandle,
    SessionId, TableName, Token, Topic, Weight,
};
