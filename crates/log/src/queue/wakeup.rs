//! Wakes the task that takes commands from the queue.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use tokio::sync::Notify;

use crate::runtime::is_simulated;

/// A signal for one task. It is stored until the task waits for it.
pub(super) struct Wakeup {
    signal: Arc<Signal>,
    /// Sends the signal.
    waker: Waker,
}

struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Default for Wakeup {
    fn default() -> Self {
        let signal = Arc::new(Signal(Notify::new()));
        Wakeup { waker: signal.clone().into(), signal }
    }
}

impl Wakeup {
    /// Wakes the task at once.
    pub(super) fn send(&self) {
        self.signal.0.notify_one();
    }

    /// Wakes the task when this thread has run its other ready tasks, whose commands then share an entry with the
    /// caller's. Otherwise the first of many requests that arrive together would get a message and a sync of its own.
    pub(super) fn send_after_ready_tasks(&self) {
        if is_simulated() {
            return self.send();
        }
        // The runtime keeps the waker until then, also if the caller is dropped. Without a runtime it is used at once.
        let yielded = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&self.waker));
        if yielded.is_ready() {
            self.send();
        }
    }

    /// Waits for the signal.
    pub(super) async fn received(&self) {
        self.signal.0.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_delayed_signal_comes_after_the_ready_tasks() {
        let wakeup = Arc::new(Wakeup::default());
        let (sender, other) = (wakeup.clone(), wakeup.clone());
        tokio::spawn(async move { sender.send_after_ready_tasks() });
        let was_early = tokio::spawn(async move { other.received().now_or_never().is_some() });
        assert!(!was_early.await.unwrap());
        wakeup.received().await;
    }

    #[test]
    fn a_signal_is_not_delayed_without_a_runtime() {
        let wakeup = Wakeup::default();
        wakeup.send_after_ready_tasks();
        assert!(wakeup.received().now_or_never().is_some());
    }
}
