//! How the library works. The modules beside this one are its public subjects; they build calls and read the answers.
//! Of those, the modules in here import only errors, settings and plain values.
//!
//! A call goes down through four types:
//!
//! | type | job |
//! | --- | --- |
//! | [`ClientHandle`] | moves work to the library's thread ([`inline`]: a little later), and closes the client when the user drops it |
//! | [`Client`] | adds the URL's prefix, repeats failed calls, and owns sessions and cleanup |
//! | [`router::Router`] | chooses the connection, and leaves one that is silent or cannot serve |
//! | [`connection::Connection`] | carries the call out once: over HTTP, in this process, or in the simulation |
//!
//! [`calls`] is the one table of all calls. Each failed call is a [`Failure`] until a public method makes its own error
//! of it.
//!
//! Three parts decide, and have no clock, socket or random numbers: [`lease::LeaseMachine`] whether a grant is valid
//! and when to renew it, [`failover::Failover`] which server and connection to use, and [`retry`] whether and when to
//! repeat a call. The code that acts on their decisions gets time, timers, random numbers and tasks from one
//! [`Runtime`](tenure_runtime::Runtime). So the simulation runs this very code, and repeats a run by its seed. For
//! that reason each `select!` is `biased`.
//!
//! A lock passes three stages. [`acquire`] sends one request under one ID until it is answered. The grant then is an
//! entry in a lease, which [`lease::keeper`] renews until its [`release`]. Whatever a caller drops on the way, answered or
//! not, goes to [`cleanup`], which has it released in the background. `docs/design/clients.md` has the rules for all this.
//!
//! A request that waits at a server in a session sends nothing: [`waiters`] passes the news of the session's wait on to
//! it. Requests and grants are members of [`open_work`], which `close` waits for.

pub(crate) mod acquire;
pub(crate) mod answer;
mod arrival;
pub(crate) mod call;
pub(crate) mod call_kind;
#[cfg_attr(not(feature = "remote"), allow(dead_code, reason = "some calls are a server's alone"))]
pub(crate) mod calls;
pub(crate) mod cleanup;
pub(crate) mod client;
mod client_handle;
pub(crate) mod connection;
#[cfg(feature = "embedded")]
pub(crate) mod embedded;
mod events;
mod failover;
mod failure;
#[cfg(feature = "testing")]
pub(crate) mod faults;
#[cfg(feature = "remote")]
pub(crate) mod http;
#[cfg(feature = "simulation")]
pub(crate) mod injected_bug;
pub(crate) mod inline;
pub(crate) mod interim;
pub(crate) mod job_start;
pub(crate) mod lease;
pub(crate) mod logging;
mod namespace;
pub(crate) mod nesting;
pub(crate) mod open_requests;
pub(crate) mod open_work;
mod outbox;
mod overdue;
pub(crate) mod pool;
mod problem;
pub(crate) mod random;
pub(crate) mod release;
pub(crate) mod retry;
pub(crate) mod router;
#[cfg(feature = "simulation")]
pub(crate) mod simulated;
pub(crate) mod thread;
pub(crate) mod timeouts;
pub(crate) mod url;
mod waiters;
mod weak_list;

pub(crate) use client::Client;
pub(crate) use client_handle::ClientHandle;
pub(crate) use events::{Events, FeedEvent};
pub(crate) use failure::{Denied, Failure, Obstacle};
pub(crate) use namespace::Namespace;
