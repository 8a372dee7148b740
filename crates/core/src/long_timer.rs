//! Lets the soak test shorten retention times. That needs the feature `short-timers`, which no shipped program enables.

use std::time::Duration;

#[cfg(feature = "short-timers")]
static TIMER_MAX: std::sync::OnceLock<Duration> = std::sync::OnceLock::new();

/// The duration of a timer that is too long for a test to wait for.
pub fn long_timer(duration: Duration) -> Duration {
    #[cfg(feature = "short-timers")]
    if let Some(max) = TIMER_MAX.get() {
        return duration.min(*max);
    }
    duration
}

/// Limits each long timer of this process. Only the first call counts, and all nodes need the same value.
#[cfg(feature = "short-timers")]
pub fn shorten_long_timers(max: Duration) {
    TIMER_MAX.get_or_init(|| max);
}
