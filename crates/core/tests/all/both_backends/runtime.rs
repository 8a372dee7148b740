//! A runtime on the paused clock, with the same dates and random numbers in each run.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use tenure_core::RequestKey;
use tenure_runtime::{Moment, Runtime, TokioRuntime};

use crate::commands::FIRST_DATE;

pub(super) struct RepeatableRuntime {
    tokio: TokioRuntime,
    began: Moment,
    numbers_drawn: AtomicU64,
}

impl RepeatableRuntime {
    pub(super) fn new() -> Self {
        let tokio = TokioRuntime::current();
        RepeatableRuntime { began: tokio.now(), tokio, numbers_drawn: 0.into() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.now().since(self.began)
    }
}

impl Runtime for RepeatableRuntime {
    fn now(&self) -> Moment {
        self.tokio.now()
    }

    fn date(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(FIRST_DATE.0) + self.elapsed()
    }

    fn random(&self) -> u64 {
        RequestKey::of(&[&self.numbers_drawn.fetch_add(1, Ordering::Relaxed).to_le_bytes()]).short()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tokio.spawn(task);
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        self.tokio.sleep_until(at)
    }
}
