//! Requests that concern several locks. The rules see only one record at a time.

mod acquire;
pub(crate) mod deadlock;
mod presence;
pub(crate) mod step;
pub(crate) mod visit;
