//! Makes the disk and the network of one machine as slow as those of a data center, in the same way for every server.

pub(crate) mod disk;
pub(crate) mod network;

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Items that wait at once: far more than a server sends in one delay. Further ones are taken when there is room.
const WAITING_MAX: usize = 16_384;

/// What is added to the times of this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Delays {
    /// Before each sync of a server.
    pub(crate) sync: Duration,
    /// Between two nodes, half in each direction.
    pub(crate) round_trip: Duration,
}

/// Yields each item `delay` after `source` did, however many wait. It uses a thread, because the timers of tokio round up
/// to a millisecond.
fn delay_each<T: Send + 'static>(
    mut source: impl Iterator<Item = T> + Send + 'static,
    delay: Duration,
) -> impl Iterator<Item = T> {
    let (sender, waiting) = mpsc::sync_channel(WAITING_MAX);
    thread::spawn(move || source.try_for_each(|item| sender.send((Instant::now() + delay, item))));
    waiting.into_iter().map(|(due, item)| {
        // Real time: the servers that are measured have no other clock.
        thread::sleep(due.saturating_duration_since(Instant::now()));
        item
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time is the subject: one after the other, the items would take 100 s.
    #[test]
    fn delays_do_not_add_up() {
        let began = Instant::now();
        let delayed = delay_each(0..1_000, Duration::from_millis(100));
        assert!(delayed.take_while(|_| began.elapsed() < Duration::from_secs(30)).eq(0..1_000));
    }
}
