//! A runtime on the paused clock, with the same dates and random numbers in each run of a case.
//!
//! Its time advances in whole steps. Coordinators add jitter to timers and pause after conflicts, which would otherwise
//! move their deadlines away from those of the machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use tenure_core::{RequestKey, Time, WallTime};
use tenure_runtime::{Moment, Runtime, TokioRuntime};

use crate::commands::FIRST_DATE;

/// More than the jitter of a session's timer.
pub(super) const STEP: Duration = Duration::from_millis(50);
/// A step for the coordinators. Each write adds a microsecond to the time of a record, which must not cost a step.
const COORDINATOR_STEP: Duration = Duration::from_micros(50_001);
/// A sleep up to this length is a pause after a conflict, and ends within its step.
const PAUSE_MAX: Duration = Duration::from_millis(4);
/// How long a step, a pause and all work after an event take on the paused clock.
const STEP_TAKES: Duration = Duration::from_secs(1);
const PAUSE_TAKES: Duration = Duration::from_millis(10);
const WORK_TAKES: Duration = Duration::from_millis(55);

pub(super) struct RepeatableRuntime {
    tokio: TokioRuntime,
    began: Moment,
    numbers_drawn: AtomicU64,
}

pub(super) fn date_at(now: Time) -> WallTime {
    FIRST_DATE.after(now.since(Time::ZERO))
}

impl RepeatableRuntime {
    pub(super) fn new(case: u64) -> Self {
        let tokio = TokioRuntime::current();
        RepeatableRuntime { began: tokio.now(), tokio, numbers_drawn: (case << 32).into() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        STEP * self.steps()
    }

    /// Begins the step at or after this time of the machine.
    pub(super) async fn advance_to(&self, time: Time) {
        self.sleep_until_step(time.since(Time::ZERO).as_nanos().div_ceil(STEP.as_nanos())).await;
        self.settle().await;
    }

    fn sleep_until_step(&self, step: u128) -> BoxFuture<'static, ()> {
        // Paused clock.
        self.tokio.sleep_until(self.began + STEP_TAKES * step.try_into().unwrap_or(u32::MAX))
    }

    fn steps(&self) -> u32 {
        (self.tokio.now().since(self.began).as_nanos() / STEP_TAKES.as_nanos()) as u32
    }

    /// Waits until the coordinators have nothing left to do in this step.
    pub(super) async fn settle(&self) {
        // Paused clock.
        self.tokio.sleep(WORK_TAKES).await;
    }
}

impl Runtime for RepeatableRuntime {
    fn now(&self) -> Moment {
        self.began + COORDINATOR_STEP * self.steps()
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

    fn sleep(&self, span: Duration) -> BoxFuture<'static, ()> {
        match span <= PAUSE_MAX {
            true => self.tokio.sleep_until(self.tokio.now() + PAUSE_TAKES),
            false => self.sleep_until(self.now() + span),
        }
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        self.sleep_until_step(at.since(self.began).as_nanos().div_ceil(COORDINATOR_STEP.as_nanos()))
    }
}
