//! Orders and limits the reads of the keys that were created at run time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The shortest time between the starts of two reads. Any client can cause one, with an unknown key.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Runs one read at a time, so that an older result never replaces a newer one.
#[derive(Default)]
pub(crate) struct KeyRefresh {
    begun: AtomicU64,
    /// Locked during a read.
    last: Mutex<LastRead>,
}

#[derive(Default)]
struct LastRead {
    /// The number of the last read that was not cancelled.
    completed: u64,
    began_at: Option<Instant>,
}

impl KeyRefresh {
    /// Returns after a read that began after this call: `read`, or that of another caller.
    pub(crate) async fn run(&self, read: impl Future<Output = ()>) {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.completed > begun_before {
            return;
        }
        if let Some(began_at) = last.began_at {
            sleep_until(began_at + READ_INTERVAL_MIN).await;
        }
        last.began_at = Some(Instant::now());
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        read.await;
        last.completed = number;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_read_does_not_replace_a_later_one() {
        let (refresh, table) = (KeyRefresh::default(), Cell::new(""));
        let slow = refresh.run(async {
            tokio::time::sleep(10 * READ_INTERVAL_MIN).await;
            table.set("with the removed key");
        });
        futures::join!(slow, refresh.run(async { table.set("without it") }));
        assert_eq!(table.get(), "without it");
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_reads_at_a_bounded_rate() {
        let (refresh, reads, began) = (KeyRefresh::default(), Cell::new(0), Instant::now());
        join_all((0..20).map(|_| refresh.run(async { reads.set(reads.get() + 1) }))).await;
        assert_eq!((reads.get(), began.elapsed()), (2, READ_INTERVAL_MIN));
    }
}
