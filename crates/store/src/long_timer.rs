//! Lets the soak test shorten the timers of drivers. `tenure-core`, which this crate must not use, has the same for all others.

use std::time::Duration;

#[cfg(feature = "short-timers")]
static TIMER_MAX: std::sync::OnceLock<Duration> = std::sync::OnceLock::new();

/// The duration of a timer that is too long for a test to wait for.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) fn long_timer(duration: Duration) -> Duration {
    #[cfg(feature = "short-timers")]
    if let Some(max) = TIMER_MAX.get() {
        return duration.min(*max);
    }
    duration
}

/// Limits each long timer of the drivers. Only the first call counts.
#[cfg(feature = "short-timers")]
pub fn shorten_long_timers(max: Duration) {
    TIMER_MAX.get_or_init(|| max);
}
