//! Carries out requests: the part that the HTTP server, the embedded library and the DoubleDutch routes share.
//!
//! - [`Service`] takes a request of the wire and the caller's [`Identity`], and returns a response of the wire or an
//!   [`Error`], which is a problem of the wire. What only a server has (limits, counters, a shutdown) is its [`Host`].
//! - [`Backend`] below it is a log of our own or a database. The variant is chosen once, at the start; what only one of
//!   them has (the log's term, a database's warnings) is in [`BackendStatus`] or behind the variant itself.

mod backend;
mod error;
mod feed;
mod host;
mod identity;
#[cfg(feature = "injected-bugs")]
mod injected_bug;
mod messages;
mod outage;
mod page;
mod reply;
mod requests;
mod resources;
mod runtime;
mod service;
mod status;
mod tables;

pub use backend::Backend;
pub use error::Error;
#[cfg(feature = "database")]
pub use feed::Groups;
pub use feed::{Cursor, Event, InvalidCursor, Subscription};
pub use host::{CountedEvent, Host};
pub use identity::{
    Forbidden, Identity, Limited, Needs, NotIdentified, Unauthenticated, role_name, role_named,
};
pub use messages::{Listener, Messages};
pub use reply::{Outcome, Reply};
pub use requests::{
    AcquireOutcome, HOLD_MAX, ReleaseOnDrop, SessionEvent, duration_within, visible_prefixes,
};
pub use resources::{Actor, ResourceView, ResourcesPage, ResourcesView, resource_changed};
pub use service::Service;
pub use status::{BackendStatus, Durability};
