//! Stand-ins for databases that no package registry has. Each answers only the requests that its driver sends, and
//! keeps its data in memory.
//!
//! The tests of `tenure-store` run the real driver against a stand-in. To show that a stand-in behaves like the real server,
//! its `comparison` module sends each request of the conformance suite to both, and returns a [`Comparison`]. The program of
//! this crate does that for a URL.

#![cfg(feature = "servers")]

pub mod ramcloud;
pub mod rethinkdb;

/// The result of sending the requests of a driver to both a real server and a stand-in.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The number of responses that were compared.
    pub responses: usize,
    /// A description of each response that differs.
    pub differences: Vec<String>,
}
