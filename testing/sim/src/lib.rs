//! Runs both backends and the Rust library in a deterministic simulation.
//!
//! One seed determines everything that happens, so every failure can be replayed. How to use it:
//! `docs/design/testing.md`. A [`run()`] puts these parts together:
//!
//! - The [`world`] runs all tasks on one thread, and owns time and random numbers. Its nodes can be paused and can crash.
//! - An [`engine`] is a real backend on a node: the log, with a [`network`] to the other nodes of its cluster, or the
//!   database backend over a simulated [`store`].
//! - The [`deployment`] carries requests from clients to engines and responses back, directly or through a load balancer.
//!   Connections of clients, and those to the database, are `wire`s that can fall silent.
//! - A [`client`] of locks or jobs is a program that uses the real library, whose calls the real `Service` executes at a
//!   server. Redis clients call that `Service` as the Redis port does. Clients of rows and resources send commands themselves.
//! - The [`check`]s know what no part knows: true time, the order of commits, and what each client believes.

pub mod check;
pub mod client;
pub mod deployment;
pub mod engine;
mod log_capture;
pub mod network;
pub mod rng;
pub mod run;
pub mod store;
mod wire;
pub mod world;

pub use check::Violation;
pub use run::{FaultLevel, Plan, Report, run};
