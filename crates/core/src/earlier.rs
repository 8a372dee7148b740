//! What clients and data mean when they lack today's fields. Old logs and old clients depend on each detail here.

pub mod marks;
pub(crate) mod once;
mod polling;
pub(crate) mod runs;
