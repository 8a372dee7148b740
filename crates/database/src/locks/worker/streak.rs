//! Makes a worker pause that always has more to do. Another coordinator must read a record before it can write it, so it
//! could never renew a grant while this one writes without a gap.

use std::time::Duration;

use tenure_runtime::Moment;

/// A pause is due after this time, and this many batches.
const STREAK_MAX: Duration = Duration::from_millis(500);
const BATCHES_MIN: u32 = 8;
/// It is long enough for an attempt that fails and one that succeeds, each a read and a write, and for the delay between them.
const PAUSE_BATCHES: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The batches since the last pause.
pub(super) struct Streak {
    began: Moment,
    batches: u32,
}

impl Streak {
    pub(super) fn new(began: Moment) -> Self {
        Streak { began, batches: 0 }
    }

    /// Counts a batch that has ended. Returns the pause that is due.
    pub(super) fn add_batch(&mut self, now: Moment) -> Option<Duration> {
        self.batches += 1;
        let length = now.since(self.began);
        if length < STREAK_MAX || self.batches < BATCHES_MIN {
            return None;
        }
        let pause = (length / self.batches * PAUSE_BATCHES).clamp(PAUSE_MIN, PAUSE_MAX);
        *self = Streak::new(now + pause);
        Some(pause)
    }
}
