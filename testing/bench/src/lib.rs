//! Compares Tenure with other lock servers and with databases. `cargo xtask bench` starts its one program.
//!
//! The loads are those of `tenure_bench`. They run against Tenure over HTTP, against `library`, and against the servers in
//! `peers`, so all get the same load, in alternation. The clients are those that users have: hyper for HTTP, and the crate
//! `redis`. `page`, `clients` and `costs` make the figures of the manual; the other comparisons only print theirs.

#[cfg(test)]
mod allocations;
mod batch;
mod chart;
pub mod clients;
mod cluster;
pub mod costs;
pub mod cycles;
pub mod databases;
mod delays;
pub mod idle;
mod library;
mod markdown;
pub mod page;
mod peers;
mod servers;
mod setting;
pub mod used_names;
pub mod versus;
