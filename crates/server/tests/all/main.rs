//! Tests of the server through its HTTP interface: its routes alone, and real servers on free ports.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[cfg(feature = "databases")]
mod databases;
mod doubledutch;
mod fixture;
#[path = "../../src/fuzz.rs"]
mod fuzz;
mod routes;
mod service;
mod stores;
