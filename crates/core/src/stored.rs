//! The bytes of commands, snapshots and records, in every format version. The rules see none of this: they get today's
//! [`Command`](crate::Command) and state, whichever program has written them.

mod command;
pub mod commands;
pub(crate) mod format;
mod layout;
pub(crate) mod state;
mod versions;
