//! Watches the disk, and fails pending requests when it does not work.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::clock::ClockReading;
use crate::metrics::{Metrics, Operation};
use crate::queue::{CommandQueue, Responder};
use crate::runtime::{Instant, sleep};
use crate::status::Health;
use tenure_core::Unready;

/// If a batch takes longer, its callers get an unknown outcome, and new commands are rejected.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(5);
/// Time between two checks of the current batch.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Watches the disk, and gives access to the node's health, queue and metrics.
pub(crate) struct Monitor {
    pub(crate) health: Arc<Health>,
    pub(crate) queue: Arc<CommandQueue>,
    pub(crate) metrics: Arc<Metrics>,
    /// The last timestamp that this node has assigned, and its term at that time.
    pub(crate) last_stamp: Mutex<Option<(ClockReading, Option<u64>)>>,
    stall: Mutex<Stall>,
    // Whether there is a stall. Lets a successful write skip the lock.
    stalled: AtomicBool,
    // When the log's thread last reported that it is not blocked. Only in a cluster, where other nodes depend on it.
    alive_at: Mutex<Option<Instant>>,
    stopping: Mutex<bool>,
    stopped: Condvar,
}

/// Why writes are not acknowledged.
#[derive(Clone, Copy, Default)]
struct Stall {
    /// The last write failed.
    failed: bool,
    /// The current batch takes too long. Only the watcher sets this, and clears it once the batch is written.
    late: bool,
}

impl Monitor {
    /// A monitor without a problem.
    pub(crate) fn new(
        health: Arc<Health>,
        queue: Arc<CommandQueue>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let (stall, stalled) = (Mutex::default(), AtomicBool::new(false));
        let (stopping, stopped) = (Mutex::new(false), Condvar::new());
        let (alive_at, last_stamp) = Default::default();
        Monitor { health, queue, metrics, last_stamp, stall, stalled, alive_at, stopping, stopped }
    }

    /// Reports that the log's thread is not blocked. After the first report it must be repeated.
    pub(crate) fn report_alive(&self) {
        *self.alive_at.lock() = Some(Instant::now());
    }

    /// Reports that a write or sync failed, or that there is no segment to write to. Nothing is acknowledged until a
    /// write succeeds.
    pub(crate) fn disk_failed(&self, operation: Operation, error: &io::Error, full: bool) {
        self.metrics.failed(operation);
        let before = self.update(|stall| stall.failed = true);
        if !before.failed {
            tracing::error!(
                event = "log_write_failed",
                ?operation,
                %error,
                "cannot write to the data directory, trying again: check the disk and its free space"
            );
        }
        if full {
            self.health.change(|flags| flags.full = true);
        }
        self.queue.fail_pending(self.reason());
    }

    /// Reports that a write was synced.
    pub(crate) fn disk_succeeded(&self) {
        if self.stalled.load(Ordering::Relaxed) {
            self.update(|stall| *stall = Stall::default());
            tracing::info!(event = "log_written_again");
        }
    }

    /// Reports that a single node has applied its oldest batch. Returns the callers that still wait for it.
    pub(crate) fn complete_batch(&self) -> Vec<Responder> {
        let responders = self.queue.take_in_flight();
        if self.stalled.load(Ordering::Relaxed) {
            // The write of the next batch may have failed.
            self.update(|stall| stall.late = false);
        }
        responders
    }

    /// Watches for a batch that takes too long, until the node stops. Runs on its own thread, because the one that
    /// writes may be blocked in a system call.
    pub(crate) fn watch(&self) {
        while !self.pause(CHECK_INTERVAL) {
            self.check();
        }
    }

    /// Does the work of [`Self::watch`] as a task, for a simulation, where a thread could not wait.
    pub(crate) async fn watch_simulated(&self) {
        while !self.is_stopping() {
            sleep(CHECK_INTERVAL).await;
            self.check();
        }
    }

    fn check(&self) {
        let pending = self.queue.in_flight_for(Instant::now());
        let silent = self.alive_at.lock().map(|at| at.elapsed());
        let late = pending.max(silent).is_some_and(|time| time >= STALL_MAX);
        if !late && !self.stalled.load(Ordering::Relaxed) {
            return;
        }
        let before = self.update(|stall| stall.late = late);
        if late && !before.late {
            tracing::error!(
                event = "log_stalled",
                after = ?STALL_MAX,
                "the disk does not respond, and requests fail until it does: check the disk of the data directory"
            );
        }
        if self.stalled.load(Ordering::Relaxed) {
            self.queue.fail_pending(self.reason());
        }
    }

    /// Changes the reasons for a stall and publishes the result. Both happen under one lock: otherwise a batch that
    /// completes during a check could leave the node stalled forever. Returns the state before.
    fn update(&self, change: impl FnOnce(&mut Stall)) -> Stall {
        let mut stall = self.stall.lock();
        let before = *stall;
        change(&mut stall);
        let stalled = stall.failed || stall.late;
        self.stalled.store(stalled, Ordering::Relaxed);
        self.health.change(|flags| flags.stalled = stalled);
        before
    }

    /// Ends retries, and wakes threads that pause.
    pub(crate) fn stop(&self) {
        *self.stopping.lock() = true;
        self.stopped.notify_all();
    }

    /// Whether retries have ended.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.lock()
    }

    /// Waits for a time, or until the node stops. Returns whether it stops.
    pub(crate) fn pause(&self, time: Duration) -> bool {
        let mut stopping = self.stopping.lock();
        if !*stopping {
            self.stopped.wait_for(&mut stopping, time);
        }
        *stopping
    }

    fn reason(&self) -> Unready {
        self.health.flags().reason().unwrap_or(Unready::NoQuorum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Durability;

    fn monitor() -> Monitor {
        let metrics = Arc::new(Metrics::new());
        let health = Arc::new(Health::new(Durability::Disk, 1, metrics.clone()));
        health.change(|flags| flags.starting = false);
        Monitor::new(health, Arc::default(), metrics)
    }

    fn is_stalled(monitor: &Monitor) -> bool {
        monitor.health.flags().stalled
    }

    #[test]
    fn batch_that_completes_during_a_check_leaves_no_stall() {
        let monitor = monitor();
        monitor.queue.add_in_flight(Vec::new(), Instant::now() - STALL_MAX);
        // The write ends while the watcher still sees its batch in flight.
        monitor.disk_succeeded();
        monitor.check();
        assert!(is_stalled(&monitor));
        monitor.queue.take_in_flight();
        monitor.check();
        assert!(!is_stalled(&monitor), "nothing else would clear it");
    }

    #[test]
    fn stall_ends_as_soon_as_the_late_batch_completes() {
        let monitor = monitor();
        monitor.queue.add_in_flight(Vec::new(), Instant::now() - STALL_MAX);
        monitor.check();
        assert!(is_stalled(&monitor));
        monitor.complete_batch();
        assert!(!is_stalled(&monitor), "the next caller is not rejected because of the last one");
    }

    // A round in which the stop comes before the pause proves nothing, so there are many rounds.
    #[test]
    fn stop_ends_a_pause() {
        const LONG: Duration = Duration::from_secs(3600);
        for _ in 0..200 {
            let monitor = Arc::new(monitor());
            let (paused, (sender, woken)) = (monitor.clone(), std::sync::mpsc::channel());
            std::thread::spawn(move || {
                while !paused.pause(LONG) {}
                sender.send(()).expect("the test is waiting");
            });
            while monitor.stopped.notify_all() == 0 {
                std::thread::yield_now();
            }
            std::thread::yield_now();
            monitor.stop();
            woken.recv_timeout(LONG / 360).expect("the stop ends the pause");
        }
    }

    #[test]
    fn stall_after_a_failed_write_lasts_until_one_succeeds() {
        let monitor = monitor();
        monitor.disk_failed(Operation::Sync, &io::Error::other("EIO"), false);
        monitor.complete_batch();
        monitor.check();
        assert!(is_stalled(&monitor));
        monitor.disk_succeeded();
        assert!(!is_stalled(&monitor));
    }
}
