//! The time since boot: it never goes back, and it includes the time that the machine is suspended.

use std::time::Duration;

use tenure_runtime::system_time;

/// A point in time, in nanoseconds. All processes of a machine share this clock, so a value can be passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Boottime(u64);

impl Boottime {
    /// Later than any deadline.
    pub(crate) const NEVER: Boottime = Boottime(u64::MAX);

    /// The current time.
    pub(crate) fn now() -> Self {
        Boottime(system_time().as_micros() * 1_000)
    }

    /// From nanoseconds since boot.
    pub(crate) const fn from_nanos(nanos: u64) -> Self {
        Boottime(nanos)
    }

    /// Nanoseconds since boot.
    pub(crate) const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Later by `span`, at most [`Boottime::NEVER`].
    pub(crate) fn plus(self, span: Duration) -> Self {
        Boottime(self.0.saturating_add(nanos_of(span)))
    }

    /// Earlier by `span`, at least the time of boot.
    pub(crate) fn minus(self, span: Duration) -> Self {
        Boottime(self.0.saturating_sub(nanos_of(span)))
    }

    /// How long after `earlier` this is; zero if it is not after it.
    pub(crate) fn since(self, earlier: Boottime) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

fn nanos_of(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Boottime::from_nanos(5).minus(Duration::from_secs(1)), Boottime::from_nanos(0));
        assert_eq!(Boottime::NEVER.plus(Duration::from_secs(1)), Boottime::NEVER);
        assert_eq!(Boottime::from_nanos(5).since(Boottime::NEVER), Duration::ZERO);
    }
}
