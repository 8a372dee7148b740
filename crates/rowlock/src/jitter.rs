//! Random delays.

use std::time::Duration;

/// A random duration from 75 % to 125 % of `span`, so that many waiters do not retry at the same time.
pub(crate) fn jittered(span: Duration) -> Duration {
    let mut random = [0];
    // Without random bytes all wait equally long, which is slower but correct.
    let _ = getrandom::fill(&mut random);
    span.mul_f64(0.75 + f64::from(random[0]) / 512.0)
}
