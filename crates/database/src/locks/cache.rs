//! What a coordinator knows of locks, and how it learns of changes.

pub(crate) mod counts;
pub(crate) mod entry;
mod eviction;
mod idle;
pub(crate) mod index;
pub(crate) mod new_locks;
mod observed_deadlines;
mod reader;
pub(crate) mod remembered;
mod resync;
pub(crate) mod snapshot;
mod watch;
