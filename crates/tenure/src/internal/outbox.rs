//! Collects the entries that will share a call, by rule 31 of `docs/design/clients.md`.

use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::Runtime;
use tokio::sync::{Semaphore, SemaphorePermit};

/// With this many calls in flight, the next one waits for a response, and more entries gather meanwhile.
const UNDELAYED_MAX: usize = 4;
/// The longest such wait, so that slow calls hardly delay later ones.
const SEND_DELAY_MAX: Duration = Duration::from_millis(5);

/// Entries that are ready to be sent. While there are any, exactly one task is on its way to take them.
pub(super) struct Outbox<T> {
    ready: Mutex<Vec<T>>,
    in_flight: Semaphore,
}

impl<T> Default for Outbox<T> {
    fn default() -> Self {
        Outbox { ready: Mutex::default(), in_flight: Semaphore::new(UNDELAYED_MAX) }
    }
}

impl<T> Outbox<T> {
    /// Returns whether it is the first entry, whose caller must start the task that calls [`Self::take`].
    #[must_use]
    pub(super) fn add(&self, entry: T) -> bool {
        let mut ready = self.ready.lock();
        ready.push(entry);
        ready.len() == 1
    }

    /// Waits until the next call is due, and removes all entries. Keep the permit until they have their results.
    pub(super) async fn take(
        &self,
        runtime: &(dyn Runtime + 'static),
    ) -> (Vec<T>, Option<SemaphorePermit<'_>>) {
        let permit = runtime.until(runtime.now() + SEND_DELAY_MAX, self.in_flight.acquire()).await;
        (std::mem::take(&mut self.ready.lock()), permit.and_then(Result::ok))
    }
}

#[cfg(test)]
mod tests {
    use tenure_runtime::TokioRuntime;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_wait_only_behind_several_calls_and_not_for_long() {
        let (outbox, runtime) = (Outbox::default(), TokioRuntime::current());
        let (began, mut in_flight) = (runtime.now(), Vec::new());
        for entry in 0..UNDELAYED_MAX {
            assert!(outbox.add(entry));
            in_flight.push(outbox.take(&runtime).await);
        }
        assert_eq!(runtime.now(), began);
        assert!(outbox.add(7) && !outbox.add(8));
        assert_eq!(outbox.take(&runtime).await.0, [7, 8]);
        assert_eq!(runtime.now().since(began), SEND_DELAY_MAX);
    }
}
