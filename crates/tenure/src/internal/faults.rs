//! Failures that a [`Script`](crate::testing::Script) has ordered for one connection.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::Runtime;

use super::Failure;
use super::call_kind::CallKind;

#[derive(Debug, Default)]
pub(crate) struct Faults {
    next: Mutex<NextCalls>,
    is_cut: AtomicBool,
    are_keep_alives_stopped: AtomicBool,
}

/// How many of the next calls fail, in each way.
#[derive(Debug, Default)]
struct NextCalls {
    delayed: (usize, Duration),
    unavailable: usize,
    unanswered: usize,
}

/// Counts down. Whether the failure is due.
fn take_one(count: &mut usize) -> bool {
    let is_due = *count > 0;
    *count -= usize::from(is_due);
    is_due
}

/// Whether the library sends the call by itself, so that a test cannot count it.
fn is_background(kind: CallKind) -> bool {
    matches!(kind, CallKind::Renewal | CallKind::SessionWait | CallKind::Comparison)
}

impl Faults {
    pub(crate) fn delay_next(&self, calls: usize, by: Duration) {
        self.next.lock().delayed = (calls, by);
    }

    pub(crate) fn fail_next(&self, calls: usize) {
        self.next.lock().unavailable = calls;
    }

    pub(crate) fn lose_next_answers(&self, calls: usize) {
        self.next.lock().unanswered = calls;
    }

    pub(crate) fn cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Relaxed);
    }

    pub(crate) fn stop_keep_alives(&self, are_stopped: bool) {
        self.are_keep_alives_stopped.store(are_stopped, Relaxed);
    }

    /// Applies to a call before it is sent.
    pub(crate) async fn before(
        &self,
        kind: CallKind,
        runtime: &dyn Runtime,
    ) -> Result<(), Failure> {
        if kind == CallKind::Renewal && self.are_keep_alives_stopped.load(Relaxed) {
            // The caller has a timeout of its own.
            return std::future::pending().await;
        }
        if self.is_cut.load(Relaxed) {
            return Err(Failure::unavailable("the test script has cut the network"));
        }
        if is_background(kind) {
            return Ok(());
        }
        let (is_unavailable, delay) = {
            let mut next = self.next.lock();
            let by = next.delayed.1;
            let delay = take_one(&mut next.delayed.0).then_some(by);
            (take_one(&mut next.unavailable), delay)
        };
        if let Some(delay) = delay {
            runtime.sleep(delay).await;
        }
        if is_unavailable {
            return Err(Failure::unavailable("the test script has made the server unreachable"));
        }
        Ok(())
    }

    /// Applies to an answer before it is returned.
    pub(crate) fn after(&self, kind: CallKind) -> Result<(), Failure> {
        if self.is_cut.load(Relaxed) {
            return Err(Failure::Unknown("the test script has cut the network".into()));
        }
        if !is_background(kind) && take_one(&mut self.next.lock().unanswered) {
            return Err(Failure::Unknown("the test script has lost the answer".into()));
        }
        Ok(())
    }
}
