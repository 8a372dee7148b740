//! Injects faults into real nodes, and checks the responses that their clients got.
//!
//! How to use it and what it checks: `docs/design/testing.md`. The checks share no code with the server: they start the
//! program and use its HTTP API.
//!
//! A [`trial`] starts a `cluster` and runs `clients` through a `proxy`, while it injects one [`fault`] after the other.
//! Over a [`database`], it also runs `holders`, which use the Rust library.
//! The clients record each call and its response in a [`history`]. When all have ended, [`linearizability`] and [`check`]
//! read only that history and list the guarantees that it breaks. A [`series`] runs many trials. [`cycles`] is a separate
//! test: it kills and restarts a single node under load.

pub mod check;
mod clients;
mod cluster;
pub mod cycles;
pub mod database;
mod error;
pub mod fault;
pub mod history;
mod holders;
mod http_client;
pub mod linearizability;
pub mod options;
mod proxy;
mod report;
pub mod series;
pub mod trial;

pub use cluster::network::enable_loopback;
pub use error::Error;
