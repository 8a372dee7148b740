//! The error of an upgrade, which returns the shared grant if it is still valid.

use super::Grant;
use crate::error::{Cycle, Error, Held, Loss};

/// A shared grant could not become exclusive; see [`Grant::upgrade`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// The lock did not become free in time. The shared grant is still valid.
    #[error(
        "the upgrade of lock `{}` timed out: {held} (your shared grant is still valid)", grant.name()
    )]
    TimedOut {
        /// The shared grant.
        grant: Grant,
        /// The other holders.
        held: Box<Held>,
    },
    /// Another holder upgrades the same lock. The shared grant is still valid: release it and start again.
    #[error("waiting would be a deadlock: {cycle} (release your shared grant and start again)")]
    Deadlock {
        /// The shared grant.
        grant: Grant,
        /// Which owner waits for which.
        cycle: Cycle,
    },
    /// The grant is lost.
    #[error(transparent)]
    Lost(Loss),
    /// Everything else. The grant is released in the background.
    #[error(transparent)]
    Other(Error),
}
