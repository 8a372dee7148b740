//! What supervision needs from the operating system, and the choice between its two implementations.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::sync::mpsc;

use super::group::ProcessChange;
use super::portable::Portable;
use crate::boottime::Boottime;

/// The means of a system to watch and end a command. The defaults are for a system that knows only process groups.
pub(crate) trait Platform {
    /// The path by which this program starts itself.
    fn own_executable(&self) -> io::Result<PathBuf>;

    /// In the wrapper: blocks those of `signals` that must not get a handler, and sends them to `to` as they arrive.
    /// Returns the others. Must be called within a runtime, before any thread is started.
    fn listen(&self, signals: Vec<Signal>, to: mpsc::Sender<Signal>) -> io::Result<Vec<Signal>>;

    /// In the wrapper: calls `send`, which sends SIGTSTP, and lets that signal stop this process. Returns after SIGCONT.
    fn stop_by(&self, send: &dyn Fn());

    /// In the watchdog, with its signals blocked and the command started: begins to receive them.
    fn events(&self) -> io::Result<Box<dyn Events>>;

    /// The next change of a child, if there is one. Must not be called after its end.
    fn next_change(&self, child: Pid) -> io::Result<Option<ProcessChange>>;

    /// Whether no member of the group runs any more. A dead member may count until it is reaped.
    fn is_group_gone(&self, group: Pid) -> bool;

    /// Whether a member of the group runs, or that is unknown. Exact but slow: for the last check after SIGKILL.
    fn has_survivors(&self, group: Pid) -> bool {
        !self.is_group_gone(group)
    }

    /// Frees the id of a child that has ended, unless `next_change` has.
    fn reap(&self, _child: Pid) {}

    /// Has the kernel kill this process when its parent dies.
    fn end_with_parent(&self) -> io::Result<()> {
        Ok(())
    }

    /// Makes this process the parent of orphaned descendants.
    fn adopt_orphans(&self) {}

    /// Reaps dead adopted processes, but not `kept`, for which the caller waits.
    fn reap_orphans(&self, _kept: Option<Pid>) {}

    /// Signals all descendants of `ancestor` outside of `group`.
    fn signal_outside(&self, _group: Pid, _ancestor: Pid, _signal: Signal) {}

    /// Kills all descendants of `ancestor`.
    fn end_descendants(&self, _ancestor: Pid) {}

    /// Signals the processes of a command that were not detached from its lock with `env -u TENURE_LEASE`.
    fn signal_attached(&self, group: Pid, _ancestor: Pid, signal: Signal) {
        // Fails only if the group is gone.
        let _ = kill_process_group(group, signal);
    }

    /// Whether one of those processes runs.
    fn has_attached(&self, group: Pid, _ancestor: Pid) -> bool {
        !self.is_group_gone(group)
    }

    /// Whether a descendant of `ancestor` is known to run.
    fn has_descendants(&self, _ancestor: Pid) -> bool {
        false
    }
}

/// The signals and the timer of the watchdog.
pub(crate) trait Events {
    /// Waits for a signal, for input on the socket, or until the time, even if the machine sleeps meanwhile. May return
    /// earlier.
    fn wait(&self, socket: Option<BorrowedFd<'_>>, until: Boottime) -> io::Result<()>;

    /// The number of a signal that has arrived, and the ID of its sender if that is known. Does not wait.
    fn take_signal(&mut self) -> Option<(i32, Option<u32>)>;
}

/// The best implementation for this system. On Linux, `TENURE_SUPERVISOR=portable` selects that of the other systems.
/// All three processes agree, because they inherit the variable.
pub(crate) fn platform() -> &'static dyn Platform {
    #[cfg(target_os = "linux")]
    if std::env::var_os("TENURE_SUPERVISOR").is_none_or(|name| name != "portable") {
        return &super::linux::Linux;
    }
    &Portable
}

/// Waits until one of the descriptors can be read, a signal handler has run, or the timeout is over.
pub(super) fn await_input<'a>(
    descriptors: impl Iterator<Item = BorrowedFd<'a>>,
    timeout: Option<Duration>,
) -> io::Result<()> {
    let mut watched: Vec<_> =
        descriptors.map(|descriptor| PollFd::from_borrowed_fd(descriptor, PollFlags::IN)).collect();
    match poll(&mut watched, timeout.map(timespec).as_ref()) {
        Ok(_) | Err(Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// For at most the range of [`Boottime`].
pub(super) fn timespec(span: Duration) -> Timespec {
    span.try_into().expect("64 bits of nanoseconds fit")
}
