//! Runs nodes on the paused clock of tokio.

use std::rc::Rc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::{Change, Machine, WallTime};
use tenure_log::{Simulation, Sleep, simulate};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The one limit for events that must happen. Longer than any leader change takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two checks of a condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// While it exists, the nodes that a test opens run as tasks of the test, and on its clock. In
/// `#[tokio::test(start_paused = true)]`, that clock jumps to the next timer whenever all tasks wait. The files are real,
/// but no time passes while they are written.
pub(crate) struct PausedClock(());

impl PausedClock {
    pub(crate) fn install() -> Self {
        simulate(Some(Rc::new(TokioSimulation { started: Instant::now() })));
        PausedClock(())
    }
}

impl Drop for PausedClock {
    fn drop(&mut self) {
        simulate(None);
    }
}

struct TokioSimulation {
    started: Instant,
}

impl Simulation for TokioSimulation {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn wall(&self) -> WallTime {
        WallTime(self.now().as_millis().try_into().unwrap())
    }

    fn random(&self) -> u64 {
        getrandom::u64().unwrap()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn sleep_until(&self, at: Duration) -> Sleep {
        // Paused clock.
        Box::pin(sleep_until(self.started + at))
    }

    fn on_apply(&self, _: &Machine, _: &[Change]) {}
}

/// Repeats an attempt until it has a result. `what` names the expected event.
pub(crate) async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let trying = async {
        loop {
            match attempt().await {
                Some(result) => return result,
                None => sleep(CHECK_INTERVAL).await,
            }
        }
    };
    timeout(TIMEOUT, trying).await.expect(what)
}

/// Waits until a condition holds. `what` names the expected event.
pub(crate) async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually(what, async || condition().await.then_some(())).await;
}
