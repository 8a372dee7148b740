//! The binding to the Raft library openraft: its storage, state machine and network, over types of this crate.

mod append_stream;
pub(crate) mod applier;
mod entry_cache;
pub(crate) mod log_store;
pub(crate) mod log_writer;
pub(crate) mod network;
mod replies;
pub(crate) mod snapshot_content;
pub(crate) mod snapshot_transfer;
mod snapshots;
pub(crate) mod state;
pub(crate) mod state_files;
pub(crate) mod state_machine;
#[cfg(test)]
mod tests;
pub(crate) mod types;
