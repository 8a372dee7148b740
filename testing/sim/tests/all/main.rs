//! Runs of the simulation.

mod cluster;
mod injected_bug;
mod jobs;
mod liveness;
mod nested_locks;
mod redis_keys;
mod resources;
mod restores;
mod runs;
mod seeds;
mod tables;
