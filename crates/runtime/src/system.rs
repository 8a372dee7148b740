//! The runtime of programs, and the only place that reads the machine's monotonic clock for locks.

use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use tokio::runtime::Handle;

use crate::{Moment, Runtime};

/// A sleep checks the clock again after this time, because the timers of tokio stop while the machine is suspended.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The clock and the random numbers of this machine, with the tasks and timers of one tokio runtime. Its timers can be
/// awaited on any thread and in any executor.
#[derive(Debug)]
pub struct SystemRuntime {
    executor: Handle,
}

impl SystemRuntime {
    /// Uses the tokio runtime of the caller.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn current() -> Self {
        Self::on(Handle::current())
    }

    /// Uses `executor`.
    pub fn on(executor: Handle) -> Self {
        SystemRuntime { executor }
    }
}

impl Runtime for SystemRuntime {
    fn now(&self) -> Moment {
        system_time()
    }

    fn date(&self) -> SystemTime {
        SystemTime::now()
    }

    fn random(&self) -> u64 {
        getrandom::u64().expect("the operating system gives random numbers")
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        drop(self.executor.spawn(task));
    }

    fn sleep_until(&self, at: Moment) -> BoxFuture<'static, ()> {
        let executor = self.executor.clone();
        Box::pin(async move {
            loop {
                let left = at.since(system_time());
                if left.is_zero() {
                    return;
                }
                let timer = {
                    let _entered = executor.enter();
                    tokio::time::sleep(left.min(CLOCK_CHECK_INTERVAL))
                };
                timer.await;
            }
        })
    }
}

/// Reads the machine's monotonic clock, which also runs while the machine is suspended. On Unix, all processes of a
/// machine read the same time.
#[cfg(unix)]
pub fn system_time() -> Moment {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS this clock counts suspended time, unlike that of `Instant`.
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;

    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).expect("the uptime is positive");
    let nanos = u64::try_from(time.tv_nsec).expect("nanoseconds are positive");
    Moment::from_micros(seconds * 1_000_000 + nanos / 1_000)
}

/// Reads the performance counter, which also runs while the machine is suspended.
#[cfg(not(unix))]
pub fn system_time() -> Moment {
    use std::sync::LazyLock;
    use std::time::Instant;

    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    Moment::default() + START.elapsed()
}
