//! Carries out requests: the part that the HTTP server, the library without a server and the simulation share.
//!
//! # The way of a request
//!
//! 1. The caller has read a request of `tenure-api`, and found the [`Identity`] of its key.
//! 2. A method of [`Service`] (in `requests/`, a file for each subject) checks the fields against their bounds and the
//!    key's prefixes, adds defaults and secrets, and makes a command of `tenure-core`. It does not check whether a lock
//!    is free: only the rules decide that. A key that has its share of a limit is refused (`admission.rs`).
//! 3. A [`Backend`] executes the command: a log or a database, each with a file in `backend/`. Which of them is chosen
//!    once, at the start; [`BackendStatus`] says how they differ.
//! 4. The answer of the rules becomes a response of `tenure-api`, or an [`Error`]. `error.rs` has all status codes.
//!
//! # Waiting
//!
//! The place of a waiter is stored in the backend; its request here is only a future that awaits an [`Outcome`]
//! (`requests/queue.rs`, which every acquire passes). The response can therefore end before the wait does, and the client
//! repeats the request under the same id, at any server:
//!
//! | the response ends because | the client gets | its place |
//! | --- | --- | --- |
//! | the request is granted or refused | the result | has ended |
//! | `hold` has passed, or the server has an [outage](Service::outage) | 409 `waiting` | is kept |
//! | the server shuts down | 503 `draining` | is kept |
//! | the key is revoked | 401 | is given up |
//! | the future is dropped | nothing | is kept for some seconds, if the client chose the id |
//!
//! In a session, waiters need no open request: they join their queues (`requests/session_acquire.rs`), and one long poll
//! follows the changes of all of them (`requests/session_wait.rs`).
//!
//! # Around the service
//!
//! What only a server has (limits, counters, revocable keys, a shutdown) is its [`Host`]. Timers and secrets come from a
//! [`Runtime`](tenure_runtime::Runtime). Changes are read with a [`Subscription`], and [`Messages`] passes messages to
//! their listeners. Resources are rows that `resources.rs` reads and writes conditionally, so they work on any backend.

mod admission;
mod backend;
mod error;
mod feed;
mod host;
mod identity;
mod incidents;
#[cfg(feature = "injected-bugs")]
mod injected_bug;
mod inspection;
mod job_ranking;
mod jobs;
mod key_prefixes;
mod messages;
mod outage;
mod page;
mod reply;
mod requests;
mod resources;
mod runtime;
mod service;
mod shares;
mod status;
mod timeline;

pub use backend::{Backend, BackendFuture, Freshness};
pub use error::Error;
pub use feed::{Cursor, Event, InvalidCursor, Subscription};
pub use host::{CountedEvent, Host, LostWrite, LostWriteKind};
pub use identity::{
    Forbidden, Identity, Limited, Needs, NotIdentified, Unauthenticated, role_name, role_named,
};
pub use incidents::{IncidentRecorder, has_given_up, without_takeovers};
pub use jobs::{Calendar, JobStatus};
pub use key_prefixes::KeyPrefixes;
pub use messages::{INTERNAL_TOPIC_PREFIX, Listener, Messages};
pub use reply::{Outcome, Reply};
pub use requests::{
    AcquireOutcome, HOLD_MAX, NamedGrant, NamedValue, NewTtl, ReleaseOnDrop, SessionEvent,
    SlowEntries, duration_within, visible_prefixes,
};
pub use resources::{Actor, ResourceView, ResourcesPage, ResourcesView, resource_changed};
pub use service::Service;
pub use status::{BackendStatus, Durability};
