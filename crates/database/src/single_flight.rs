//! Lets concurrent callers share one call: a request can have hundreds of unknown leases.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

pub(crate) struct SingleFlight<T> {
    begun: AtomicU64,
    /// The number and the result of the last call that has ended. Locked during a call.
    last: Mutex<Option<(u64, T)>>,
}

impl<T: Copy> SingleFlight<T> {
    pub(crate) fn new() -> Self {
        SingleFlight { begun: AtomicU64::new(0), last: Mutex::new(None) }
    }

    /// Returns the result of a call that began after this function did.
    pub(crate) async fn run(&self, call: impl Future<Output = T>) -> T {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((_, result)) = last.filter(|(number, _)| *number > begun_before) {
            return result;
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        last.insert((number, call.await)).1
    }
}
