//! Keeps a pipeline of slow scripts from occupying a thread of the server. They run in the task of their connection, and
//! would follow each other without ever waiting.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Scripts of lock libraries take some microseconds.
const SLOW: Duration = Duration::from_micros(500);
const PAUSE: Duration = Duration::from_millis(1);

/// Until when the invocations of one connection pause.
#[derive(Default)]
pub(crate) struct Pacing(Mutex<Option<Instant>>);

impl Pacing {
    /// Does the work when no pause is in effect, and begins one if it was slow.
    pub(super) async fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        while let Some(end) = self.end_of_pause() {
            sleep_until(end).await;
        }
        let began = Instant::now();
        let result = work();
        let ended = Instant::now();
        if ended - began > SLOW {
            *self.0.lock() = Some(ended + PAUSE);
        }
        result
    }

    fn end_of_pause(&self) -> Option<Instant> {
        self.0.lock().filter(|end| *end > Instant::now())
    }
}
