//! A thread that does one kind of blocking work whenever it is woken.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::mpsc;

use super::{is_simulated, random, sleep, spawn};

/// The longest time in a simulation until the work is done, in most cases.
const SIMULATED_MICROS_MAX: u64 = 2_000;
/// In one of this many cases it takes up to so many times as long.
const SIMULATED_SLOWDOWN: u64 = 50;

/// Dropping it waits for the work that has been requested. In a simulation it is a task.
pub(crate) struct Worker {
    // Dropped first, which ends the thread.
    wakeups: mpsc::Sender<()>,
    _thread: JoinOnDrop,
}

struct JoinOnDrop(Option<JoinHandle<()>>);

impl Worker {
    /// Starts a thread with this name.
    pub(crate) fn start(name: &str, work: impl Fn() + Send + 'static) -> io::Result<Self> {
        let (wakeups, mut woken) = mpsc::channel(1);
        if is_simulated() {
            drop(spawn(simulate(woken, work)));
            return Ok(Worker { wakeups, _thread: JoinOnDrop(None) });
        }
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            while woken.blocking_recv().is_some() {
                work();
            }
        })?;
        Ok(Worker { wakeups, _thread: JoinOnDrop(Some(thread)) })
    }

    /// Has the work begin once more after this call.
    pub(crate) fn wake(&self) {
        // If the channel is full, an earlier call has that effect.
        let _ = self.wakeups.try_send(());
    }
}

async fn simulate(mut woken: mpsc::Receiver<()>, work: impl Fn()) {
    while woken.recv().await.is_some() {
        let is_slow = random().is_multiple_of(SIMULATED_SLOWDOWN);
        let micros_max = SIMULATED_MICROS_MAX * if is_slow { SIMULATED_SLOWDOWN } else { 1 };
        sleep(Duration::from_micros(random() % micros_max)).await;
        work();
    }
}

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        // A panic was reported when it happened.
        drop(self.0.take().map(JoinHandle::join));
    }
}
