//! A point in time on this node's monotonic clock.

use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::LazyLock;
use std::time::{Duration, Instant as SystemInstant};

use super::simulation;

/// The start of simulated clocks. The standard library can only derive an instant from an earlier one.
static SIMULATION_START: LazyLock<SystemInstant> = LazyLock::new(SystemInstant::now);

/// A point in time on this node's monotonic clock. Has no meaning in another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Instant(SystemInstant);

impl Instant {
    /// The current time.
    pub(crate) fn now() -> Self {
        match simulation() {
            Some(simulation) => Instant(*SIMULATION_START + simulation.now()),
            None => Instant(SystemInstant::now()),
        }
    }

    /// The time since this instant.
    pub(crate) fn elapsed(self) -> Duration {
        Instant::now().since(self)
    }

    /// The time from `earlier` to this instant. Zero if it is not earlier.
    pub(crate) fn since(self, earlier: Instant) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }

    pub(super) fn real(self) -> SystemInstant {
        self.0
    }

    pub(super) fn simulated(self) -> Duration {
        self.0.saturating_duration_since(*SIMULATION_START)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, span: Duration) -> Instant {
        Instant(self.0 + span)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, span: Duration) {
        self.0 += span;
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    fn sub(self, span: Duration) -> Instant {
        Instant(self.0 - span)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, span: Duration) {
        self.0 -= span;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Instant) -> Duration {
        self.since(earlier)
    }
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        Instant::now()
    }

    fn checked_add(&self, span: Duration) -> Option<Self> {
        self.0.checked_add(span).map(Instant)
    }

    fn checked_sub(&self, span: Duration) -> Option<Self> {
        self.0.checked_sub(span).map(Instant)
    }
}
