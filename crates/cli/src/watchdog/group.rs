//! Process groups, and how processes end.

use nix::sys::signal::{SigSet, Signal as Named};
use rustix::process::{Pid, Signal, kill_process_group};

use super::protocol::FromWatchdog;

/// Signals that are forwarded to the command.
pub(crate) const FORWARDED_SIGNALS: [Signal; 9] = [
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
    Signal::TSTP,
    Signal::CONT,
];

/// Signals that ask a command to end. It may handle them and continue.
pub(crate) const TERMINATING_SIGNALS: [Signal; 4] =
    [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitStatus {
    /// By itself.
    Exited(i32),
    /// By a signal.
    Signalled(i32),
}

/// What has happened to the process of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessChange {
    /// It was stopped by this signal.
    Stopped(i32),
    /// It has ended.
    Ended(ExitStatus),
}

impl From<ExitStatus> for FromWatchdog {
    fn from(status: ExitStatus) -> Self {
        match status {
            ExitStatus::Exited(code) => FromWatchdog::Exited(code),
            ExitStatus::Signalled(signal) => FromWatchdog::Signalled(signal),
        }
    }
}

/// Signals that the watchdog blocks, so that none ends it by accident. The command gets them unblocked.
pub(super) fn signal_set() -> SigSet {
    let named = [
        Named::SIGCHLD,
        Named::SIGINT,
        Named::SIGTERM,
        Named::SIGHUP,
        Named::SIGQUIT,
        Named::SIGUSR1,
        Named::SIGUSR2,
        Named::SIGWINCH,
        Named::SIGTSTP,
        Named::SIGTTIN,
        Named::SIGTTOU,
    ];
    SigSet::from_iter(named)
}

/// Kills a process group; for the wrapper, if the watchdog is gone.
pub(crate) fn end_group(group: Pid) {
    // Fails only if the group is gone already.
    let _ = kill_process_group(group, Signal::KILL);
}
