//! A disk that can hang. Writes then wait before they reach the kernel, so a process that is killed meanwhile loses them, as
//! in a power failure.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use crate::ServerError;
use crate::syscalls::{HeldCall, Interceptor};

/// The calls with which the databases write and sync their logs. Only `write` is also used for sockets.
const CALLS: [&str; 5] = ["write", "pwrite64", "pwritev", "fsync", "fdatasync"];

/// The calls that wait for the disk; `None` while it works.
type Held = Option<Vec<HeldCall>>;

/// The disk of some servers. A process can create only one.
pub struct HangingDisk(Arc<Mutex<Held>>);

impl HangingDisk {
    /// Runs `start`, and puts the servers that it creates on a new disk.
    pub fn under<T: Send>(
        start: impl FnOnce() -> Result<T, ServerError> + Send,
    ) -> Result<(Self, T), ServerError> {
        let disk = HangingDisk(Arc::default());
        let install_and_start = || {
            let interceptor = Interceptor::install(&CALLS);
            let interceptor = interceptor.map_err(|error| ServerError::new("seccomp", error))?;
            let held = disk.0.clone();
            thread::spawn(move || supervise(interceptor, &held));
            start()
        };
        // The filter stays with the thread that installs it.
        let started = thread::scope(|scope| scope.spawn(install_and_start).join());
        Ok((disk, started.expect("starting a server does not panic")?))
    }

    /// From now on, all writes and syncs of files wait.
    pub fn hang(&self) {
        *lock(&self.0) = Some(Vec::new());
    }

    /// Lets the disk work again. Returns how many calls have waited for it.
    pub fn repair(&self) -> usize {
        let held = lock(&self.0).take().unwrap_or_default();
        let count = held.len();
        held.into_iter().for_each(HeldCall::resume);
        count
    }
}

/// Runs until the process ends. Its own calls are intercepted, so it must write nothing.
fn supervise(interceptor: Interceptor, held: &Mutex<Held>) {
    for call in std::iter::repeat_with(|| interceptor.receive()).flatten() {
        match &mut *lock(held) {
            Some(held) if !call.is("write") || call.is_about_file() => held.push(call),
            _ => call.resume(),
        }
    }
}

fn lock(held: &Mutex<Held>) -> MutexGuard<'_, Held> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}
