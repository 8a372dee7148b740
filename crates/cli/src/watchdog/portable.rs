//! Supervision with POSIX calls only, for macOS: the command is its process group.
//!
//! Processes that leave the group are not found. If the watchdog is killed, only the wrapper ends the command.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::sys::signal::{SigSet, SigmaskHow, Signal as Named};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, test_kill_process_group, waitpid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::group::{ExitStatus, ProcessChange, signal_set};
use super::platform::{Events, Platform, await_input};
use crate::boottime::Boottime;

/// Longest wait before the clock is read again, because timeouts stand still while the machine sleeps.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Signals that end or stop no process. macOS discards them unless they have a handler, even if they are blocked.
const HARMLESS_SIGNALS: [Signal; 2] = [Signal::WINCH, Signal::CONT];

/// The means of every Unix.
pub(super) struct Portable;

impl Platform for Portable {
    fn own_executable(&self) -> io::Result<PathBuf> {
        std::env::current_exe()
    }

    /// Without handlers, a signal that was ignored at the start (SIGHUP under `nohup`) stays so, for the command, too.
    fn listen(&self, signals: Vec<Signal>, to: mpsc::Sender<Signal>) -> io::Result<Vec<Signal>> {
        let (handled, awaited): (Vec<_>, Vec<_>) =
            signals.into_iter().partition(|signal| HARMLESS_SIGNALS.contains(signal));
        let awaited: SigSet =
            awaited.iter().filter_map(|signal| Named::try_from(signal.as_raw()).ok()).collect();
        awaited.thread_block()?;
        // The thread inherits this mask, so that no handler interrupts its wait, which macOS would report as a success.
        let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let started = thread::Builder::new().name("signals".to_owned()).spawn(move || {
            while let Ok(named) = awaited.wait() {
                if let Some(signal) = Signal::from_named_raw(named as i32) {
                    // Fails only if many signals wait already.
                    let _ = to.try_send(signal);
                }
            }
        });
        before.thread_set_mask()?;
        started.map(|_| handled)
    }

    fn stop_by(&self, send: &dyn Fn()) {
        // Unblocked first, or the thread of `listen` would take the signal. Both calls fail only for an invalid set.
        let stop = SigSet::from(Named::SIGTSTP);
        let _ = stop.thread_unblock();
        send();
        let _ = stop.thread_block();
    }

    /// The command has started, so it has inherited which signals are ignored, and handlers may replace that here.
    fn events(&self) -> io::Result<Box<dyn Events>> {
        let (signals, writer) = UnixStream::pair()?;
        signals.set_nonblocking(true)?;
        let mut handled = signal_set();
        // With a handler, a write to the terminal from the background would raise its signal again and again.
        handled.remove(Named::SIGTTIN);
        handled.remove(Named::SIGTTOU);
        write_signals(&handled, Arc::new(writer))?;
        handled.thread_unblock()?;
        Ok(Box::new(PortableEvents { signals }))
    }

    /// Reaps at once, because a dead member would keep the group in existence. The id of the group is not reused while
    /// it has members.
    fn next_change(&self, child: Pid) -> io::Result<Option<ProcessChange>> {
        let changed = waitpid(Some(child), WaitOptions::NOHANG | WaitOptions::UNTRACED)?;
        Ok(changed.and_then(|(_, status)| {
            let exited = status.exit_status().map(ExitStatus::Exited);
            let ended = exited.or(status.terminating_signal().map(ExitStatus::Signalled));
            ended.map(ProcessChange::Ended).or(status.stopping_signal().map(ProcessChange::Stopped))
        }))
    }

    fn is_group_gone(&self, group: Pid) -> bool {
        test_kill_process_group(group) == Err(Errno::SRCH)
    }

    /// Process 1 may be slow to reap orphans, and only `ps` tells them from running processes.
    fn has_survivors(&self, group: Pid) -> bool {
        let listed = Command::new("/bin/ps").args(["-A", "-o", "pgid=", "-o", "stat="]).output();
        let listed = listed.ok().filter(|listed| listed.status.success());
        listed.is_none_or(|listed| lists_running(&String::from_utf8_lossy(&listed.stdout), group))
    }
}

/// Parses lines of `group state`.
fn lists_running(list: &str, group: Pid) -> bool {
    let mut processes = list.lines().filter_map(|line| line.trim().split_once(' '));
    processes.any(|(id, state)| {
        id.parse() == Ok(group.as_raw_nonzero()) && !state.trim_start().starts_with('Z')
    })
}

struct PortableEvents {
    /// Has one byte for each signal: its number.
    signals: UnixStream,
}

impl Events for PortableEvents {
    fn wait(&self, socket: Option<BorrowedFd<'_>>, until: Boottime) -> io::Result<()> {
        let timeout = until.since(Boottime::now()).min(WAIT_MAX);
        await_input([self.signals.as_fd()].into_iter().chain(socket), Some(timeout))
    }

    fn take_signal(&mut self) -> Option<(i32, Option<u32>)> {
        let mut number = [0];
        self.signals.read_exact(&mut number).ok().map(|()| (number[0].into(), None))
    }
}

/// Installs handlers, and starts a thread that writes the number of each signal. Only a runtime offers handlers
/// without unsafe code.
fn write_signals(signals: &SigSet, writer: Arc<UnixStream>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    for named in signals {
        let _entered = runtime.enter();
        let mut arrivals = signal(SignalKind::from_raw(named as i32))?;
        let writer = writer.clone();
        runtime.spawn(async move {
            while arrivals.recv().await.is_some() && (&*writer).write_all(&[named as u8]).is_ok() {}
        });
    }
    let run = move || runtime.block_on(std::future::pending::<()>());
    thread::Builder::new().name("signals".to_owned()).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_members_are_not_survivors() {
        let list = "    1 Ss\n   10 Z+\n   11 Z\n   11   S+  \n  100 R\n";
        let runs = |group| lists_running(list, Pid::from_raw(group).unwrap());
        assert_eq!([runs(10), runs(11), runs(12)], [false, true, false]);
    }
}
