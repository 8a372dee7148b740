//! Tests with one coordinator and with several. Those in `databases` use real ones and the real clock. All others use
//! a store in memory and the paused clock of tokio, which jumps to the next timer whenever all tasks wait.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![cfg_attr(
    not(feature = "databases"),
    allow(dead_code, reason = "some code is for the tests on databases")
)]

mod batches;
mod budget;
mod checkpoints;
mod counted_store;
#[cfg(feature = "databases")]
mod databases;
mod deadlocks;
mod delays;
mod fairness;
mod faulty_store;
mod fixture;
mod foreign_records;
mod format_versions;
mod idle_locks;
mod jobs;
mod locks;
mod lost_revisions;
mod multi_lock;
mod nested_locks;
mod new_locks;
mod outages;
mod overload;
mod pages;
mod pooled_store;
mod redis_keys;
mod scans;
mod session_sweeps;
mod sessions;
mod several_coordinators;
mod shortening;
mod stale_reads;
mod subscriptions;
mod tables;
mod tokens;
mod unconfirmed_writes;
mod write_counts;
