//! The runtime of tests that own the clock.

use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::{Moment, Runtime, SystemRuntime};

/// Follows the clock of tokio. In `#[tokio::test(start_paused = true)]`, that clock jumps to the next timer whenever all
/// tasks wait, so a test of hours takes no time and its bounds on time are exact.
#[derive(Debug)]
pub struct TokioRuntime {
    system: SystemRuntime,
    started: Instant,
    started_on: SystemTime,
}

impl TokioRuntime {
    /// Uses the tokio runtime of the caller. The clock starts at zero.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn current() -> Self {
        TokioRuntime {
            system: SystemRuntime::current(),
            started: Instant::now(),
            started_on: SystemTime::now(),
        }
    }
}

impl Runtime for TokioRuntime {
    fn now(&self) -> Moment {
        Moment::default() + self.started.elapsed()
    }

    fn date(&self) -> SystemTime {
        self.started_on + self.started.elapsed()
    }

    fn random(&self) -> u64 {
        self.system.random()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.system.spawn(task);
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        match self.started.checked_add(Duration::from_micros(at.as_micros())) {
            Some(deadline) => Box::pin(tokio::time::sleep_until(deadline)),
            None => Box::pin(std::future::pending()),
        }
    }
}
