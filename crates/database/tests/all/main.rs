//! Tests with one coordinator and with several. Those in `faults` use real databases and the real clock. All others use
//! a store in memory and the paused clock of tokio, which jumps to the next timer whenever all tasks wait.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod checkpoints;
mod delays;
mod faults;
mod faulty_store;
mod fixture;
mod foreign_records;
mod format_versions;
mod jobs;
mod locks;
mod multi_lock;
mod outages;
mod redis_keys;
mod scans;
mod sessions;
mod several_coordinators;
mod shortening;
mod stale_reads;
mod subscriptions;
mod tables;
mod write_counts;
