//! Shortens the timers of an hour or a day for the soak test.

use std::time::Duration;

/// Limits them to the seconds in `TENURE_LONG_TIMER_SECONDS`, if it is set.
pub(crate) fn apply_variable() {
    let seconds = std::env::var("TENURE_LONG_TIMER_SECONDS").ok();
    if let Some(max) = seconds.and_then(|text| text.parse().ok()).map(Duration::from_secs) {
        tenure_core::shorten_long_timers(max);
        tenure_store::shorten_long_timers(max);
    }
}
