//! Tests of the log backend through its public interface.

#![allow(clippy::unwrap_used, reason = "also in functions that the tests share")]

mod backup;
mod clock;
mod cluster;
mod commands;
mod feed;
mod kill;
mod restart;
mod waiting;
