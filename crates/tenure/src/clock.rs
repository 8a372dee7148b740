//! The clock that promises are measured with. It is monotonic and does not stop while the machine sleeps: a laptop that
//! wakes up after an hour must know that its locks are lost.

use std::ops::Add;
use std::time::Duration;

/// Longest sleep before the clock is read again. The timers of the runtime stop while the machine sleeps, so a wait is
/// never wrong by more than this.
const GLANCE_MAX: Duration = Duration::from_millis(500);

/// A point in time on this machine's clock. It has no meaning on other machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(Duration);

impl Moment {
    /// The current time.
    pub(crate) fn now() -> Self {
        Moment(read_clock())
    }

    /// How long after `earlier` this is; zero if it is not after it.
    pub(crate) fn since(self, earlier: Moment) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

#[cfg(test)]
impl Moment {
    /// The time `span` before this one.
    pub(crate) fn minus(self, span: Duration) -> Self {
        Moment(self.0.saturating_sub(span))
    }
}

impl Add<Duration> for Moment {
    type Output = Moment;

    fn add(self, span: Duration) -> Moment {
        Moment(self.0.saturating_add(span))
    }
}

/// Waits until `moment`, even if the machine sleeps in between.
pub(crate) async fn sleep_until(moment: Moment) {
    loop {
        let left = moment.since(Moment::now());
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.min(GLANCE_MAX)).await;
    }
}

#[cfg(unix)]
fn read_clock() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS this clock counts sleep, unlike that of `Instant`.
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;

    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).expect("a machine runs for a positive time");
    let nanos = u32::try_from(time.tv_nsec).expect("a second has a billion nanoseconds");
    Duration::new(seconds, nanos)
}

/// On Windows `Instant` reads the performance counter, which counts sleep.
#[cfg(not(unix))]
fn read_clock() -> Duration {
    use std::sync::LazyLock;
    use std::time::Instant;

    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_never_goes_back() {
        let first = Moment::now();
        let second = Moment::now();
        assert!(second >= first);
        assert_eq!(first.since(second + Duration::from_secs(1)), Duration::ZERO);
    }
}
