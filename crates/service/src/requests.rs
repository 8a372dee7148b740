//! Requests of the wire: each is checked, carried out as commands of the rules, and answered in the words of the wire.
//!
//! A file for each subject. Public methods return boxed futures, so that they are compiled here and not again in every
//! crate that awaits them.

mod acquire;
mod by_name;
mod comparison;
mod consumers;
mod entries;
mod fields;
mod folders;
mod grants;
mod jobs;
mod locks;
mod operator;
mod queue;
mod resources;
mod session_acquire;
mod session_release;
mod session_wait;
mod sessions;
mod tables;
#[cfg(all(test, feature = "log"))]
mod tests;
mod wait_chain;

pub use by_name::{NamedGrant, NamedValue};
pub use entries::SlowEntries;
pub(crate) use fields::page_limit;
pub use fields::{HOLD_MAX, duration_within, visible_prefixes};
pub(crate) use folders::folder_of;
pub use queue::{AcquireOutcome, ReleaseOnDrop};
pub use sessions::SessionEvent;
pub use tenure_core::NewTtl;
