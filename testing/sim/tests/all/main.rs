//! Runs of the simulation.

mod cluster;
mod injected_bug;
mod liveness;
mod resources;
mod seeds;
mod tables;
