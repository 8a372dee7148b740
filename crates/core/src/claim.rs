//! The modes in which a lock is held.

use serde::{Deserialize, Serialize};

use crate::id::{Permits, Weight};

/// How a request wants to hold one lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Claim {
    /// Exclusively.
    Exclusive,
    /// Together with other shared holders.
    Shared,
    /// A number of permits of a semaphore. One permit of one is [`Claim::Exclusive`]; [`Claim::permits`]
    /// converts it.
    Permits {
        /// The total permits of the semaphore.
        permits: Permits,
        /// The permits that the request takes.
        weight: Weight,
    },
}

impl Claim {
    /// Takes `weight` of `permits`. A semaphore with one permit is a plain exclusive lock. `None` if `weight`
    /// exceeds `permits`.
    pub fn permits(permits: Permits, weight: Weight) -> Option<Self> {
        if permits == Permits::ONE && weight == Weight::ONE {
            return Some(Claim::Exclusive);
        }
        (weight.get() <= permits.get()).then_some(Claim::Permits { permits, weight })
    }
}
