//! What code needs of its environment: time, timers, random numbers and tasks.
//!
//! The library and the database backend get all four from a [`Runtime`], and from nowhere else. So the same code runs
//! in three environments:
//!
//! | runtime | clock | used by |
//! | --- | --- | --- |
//! | [`SystemRuntime`] | the machine's, which counts suspended time | programs |
//! | [`TokioRuntime`] | tokio's, which a test can pause | tests on a store in memory |
//! | a node of the simulation | simulated, as are task order and random numbers | `testing/sim` |
//!
//! Decisions take a [`Moment`] as an argument. Only the code that acts on them holds a runtime.

mod moment;
mod system;
mod tokio_runtime;

use std::pin::pin;
use std::time::{Duration, SystemTime};

use futures::future::{BoxFuture, Either, select};

pub use moment::Moment;
pub use system::{SystemRuntime, system_time};
pub use tokio_runtime::TokioRuntime;

/// A clock with timers, a source of random numbers, and an executor.
pub trait Runtime: Send + Sync + 'static {
    /// The current time. The clock is monotonic and also runs while the machine is suspended.
    fn now(&self) -> Moment;

    /// The current date. It can jump, so no lock depends on it.
    fn date(&self) -> SystemTime;

    /// A random number that is fit for secrets.
    fn random(&self) -> u64;

    /// Runs a task in the background.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// Waits until the clock shows `at`.
    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()>;

    /// Waits for `span`.
    fn sleep(&self, span: Duration) -> BoxFuture<'static, ()> {
        self.sleep_until(self.now() + span)
    }
}

impl dyn Runtime {
    /// Runs `work` until the clock shows `deadline`. `None`: the work was not done by then, and has been dropped.
    pub async fn until<F: Future>(&self, deadline: Moment, work: F) -> Option<F::Output> {
        // The timer is made only if the work is not done at once.
        let timer = async { self.sleep_until(deadline).await };
        match select(pin!(work), pin!(timer)).await {
            Either::Left((done, _)) => Some(done),
            Either::Right(_) => None,
        }
    }
}

impl std::fmt::Debug for dyn Runtime {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Runtime")
    }
}
