//! A disk that can be slow, or hang. Writes then wait before they reach the kernel, so a process that is killed meanwhile
//! loses them, as in a power failure.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

use crate::ServerError;
use crate::syscalls::{HeldCall, Interceptor};

/// The calls with which the databases write and sync their logs. Only `write` is also used for sockets.
const CALLS: [&str; 5] = ["write", "pwrite64", "pwritev", "fsync", "fdatasync"];

/// The disk of some servers. A process can create only one.
pub struct FaultyDisk(Arc<Mutex<State>>);

#[derive(Default)]
enum State {
    #[default]
    Working,
    /// Each sync begins after this delay.
    Slow(Duration),
    /// These calls wait.
    Hanging(Vec<HeldCall>),
}

impl FaultyDisk {
    /// Runs `start`, and puts the servers that it creates on a new disk.
    pub fn under<T: Send>(
        start: impl FnOnce() -> Result<T, ServerError> + Send,
    ) -> Result<(Self, T), ServerError> {
        let disk = FaultyDisk(Arc::default());
        let install_and_start = || {
            let interceptor = Interceptor::install(&CALLS);
            let interceptor = interceptor.map_err(|error| ServerError::new("seccomp", error))?;
            let state = disk.0.clone();
            thread::spawn(move || supervise(interceptor, &state));
            start()
        };
        // The filter stays with the thread that installs it.
        let started = thread::scope(|scope| scope.spawn(install_and_start).join());
        Ok((disk, started.expect("starting a server does not panic")?))
    }

    /// From now on, all writes and syncs of files wait.
    pub fn hang(&self) {
        *lock(&self.0) = State::Hanging(Vec::new());
    }

    /// From now on, each sync takes this much longer.
    pub fn slow_down(&self, delay: Duration) {
        *lock(&self.0) = State::Slow(delay);
    }

    /// Lets the disk work again. Returns how many calls were hanging.
    pub fn repair(&self) -> usize {
        let State::Hanging(held) = mem::take(&mut *lock(&self.0)) else { return 0 };
        let count = held.len();
        held.into_iter().for_each(HeldCall::resume);
        count
    }
}

/// Runs until the process ends. Its own calls are intercepted, so it must write nothing.
fn supervise(interceptor: Interceptor, state: &Mutex<State>) {
    // By thread. A sync that a signal has interrupted arrives again, and must not wait twice.
    let mut sync_ends = BTreeMap::new();
    for call in std::iter::repeat_with(|| interceptor.receive()).flatten() {
        match &mut *lock(state) {
            State::Hanging(held) if !call.is("write") || call.is_about_file() => held.push(call),
            State::Slow(delay) if call.is("fsync") || call.is("fdatasync") => {
                let now = Instant::now();
                sync_ends.retain(|_, end| *end > now);
                let end = *sync_ends.entry(call.thread()).or_insert(now + *delay);
                thread::spawn(move || {
                    // Real time: the delay of a slow disk.
                    thread::sleep(end - now);
                    call.resume();
                });
            }
            _ => call.resume(),
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
