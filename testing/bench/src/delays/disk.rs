//! Delays `fsync` and `fdatasync`.

use std::fs::File;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{io, iter};

use tenure_bench::{BenchError, on_own_thread};
use tenure_test_databases::syscalls::{HeldCall, Interceptor};

use super::delay_each;

/// A process can have only one [`Interceptor`] at a time.
static NOTIFICATIONS: Mutex<()> = Mutex::new(());

/// Like [`on_own_thread`], but each sync of that thread, and of the servers that it starts, begins `delay` later.
pub(crate) fn with_sync_delay<T: Send>(
    delay: Duration,
    work: impl AsyncFnOnce() -> Result<T, BenchError> + Send,
) -> Result<T, BenchError> {
    on_own_thread(async move || {
        let supervisor = (!delay.is_zero()).then(|| Supervisor::start(delay)).transpose();
        let _supervisor = supervisor.map_err(BenchError::io("delaying syncs with seccomp"))?;
        work().await
    })
}

/// A filter cannot be removed: after this is dropped, the syncs of the thread that started it fail.
struct Supervisor {
    /// The thread receives notifications while the `Arc` exists.
    running: Option<(Arc<()>, JoinHandle<()>)>,
    /// A sync of it wakes the thread.
    null: File,
    _exclusive: MutexGuard<'static, ()>,
}

impl Supervisor {
    fn start(delay: Duration) -> io::Result<Self> {
        let _exclusive = NOTIFICATIONS.lock().unwrap_or_else(PoisonError::into_inner);
        let null = File::open("/dev/null")?;
        let interceptor = Interceptor::install(&["fsync", "fdatasync"])?;
        let needed = Arc::new(());
        let supervisor = Arc::downgrade(&needed);
        let thread = thread::spawn(move || supervise(interceptor, delay, supervisor));
        Ok(Supervisor { running: Some((needed, thread)), null, _exclusive })
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        let Some((needed, thread)) = self.running.take() else { return };
        drop(needed);
        let _ = self.null.sync_all();
        let _ = thread.join();
    }
}

fn supervise(interceptor: Interceptor, delay: Duration, supervisor: Weak<()>) {
    let calls = iter::repeat_with(move || interceptor.receive());
    let calls = calls.take_while(move |_| supervisor.strong_count() > 0).flatten();
    delay_each(calls, delay).for_each(HeldCall::resume);
    interceptor.close();
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Instant;

    use super::*;

    const DELAY: Duration = Duration::from_millis(300);

    #[test]
    fn both_kinds_of_sync_of_a_child_are_delayed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for option in [None, Some("--data")] {
            let elapsed = with_sync_delay(DELAY, async || {
                let began = Instant::now();
                let status = Command::new("sync").args(option).arg(file.path()).status();
                assert!(status.unwrap().success());
                Ok(began.elapsed())
            });
            assert!(elapsed.unwrap() >= DELAY, "{option:?}");
        }
    }

    #[test]
    fn delayed_sync_still_reaches_the_kernel() {
        let null = File::open("/dev/null").unwrap();
        let synced = with_sync_delay(DELAY, async || Ok(null.sync_all())).unwrap();
        assert_eq!(synced.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }
}
