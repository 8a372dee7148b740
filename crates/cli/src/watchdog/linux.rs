//! Supervision on Linux: it finds all descendants of the command, and the kernel kills the command with its watchdog.
//!
//! The leader of the command's group is reaped last, so that its process id is not reused while signals are sent to
//! the group.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal as Named};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitIdStatus, set_parent_process_death_signal, waitid,
};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::mpsc;

use super::descendants;
use super::group::{ExitStatus, ProcessChange, signal_set};
use super::platform::{Events, Platform, await_input, timespec};
use crate::boottime::Boottime;

/// This very program, also when the file it came from was replaced meanwhile.
const OWN_EXECUTABLE: &str = "/proc/self/exe";
/// Size of the kernel's `signalfd_siginfo`.
const SIGNAL_INFO_BYTES: usize = 128;

/// The means of Linux.
pub(super) struct Linux;

impl Platform for Linux {
    fn own_executable(&self) -> io::Result<PathBuf> {
        Ok(OWN_EXECUTABLE.into())
    }

    fn listen(
        &self,
        mut signals: Vec<Signal>,
        to: mpsc::Sender<Signal>,
    ) -> io::Result<Vec<Signal>> {
        if signals.contains(&Signal::TSTP) {
            listen_for_stops(to)?;
        }
        signals.retain(|signal| *signal != Signal::TSTP);
        Ok(signals)
    }

    fn stop_by(&self, send: &dyn Fn()) {
        send();
        // `listen` has blocked the signal, so it takes effect here. Both calls fail only for an invalid set.
        let stop = SigSet::from(Named::SIGTSTP);
        let _ = stop.thread_unblock().and_then(|()| stop.thread_block());
    }

    fn events(&self) -> io::Result<Box<dyn Events>> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Boottime, flags)?;
        Ok(Box::new(LinuxEvents { signals: signal_descriptor(&signal_set())?, timer }))
    }

    fn next_change(&self, child: Pid) -> io::Result<Option<ProcessChange>> {
        if let Some(signal) = take_stop(child)? {
            return Ok(Some(ProcessChange::Stopped(signal)));
        }
        Ok(peek_exit(child)?.map(ProcessChange::Ended))
    }

    fn is_group_gone(&self, group: Pid) -> bool {
        group_is_gone(group)
    }

    fn reap(&self, child: Pid) {
        reap(child);
    }

    fn end_with_parent(&self) -> io::Result<()> {
        Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
    }

    fn adopt_orphans(&self) {
        descendants::adopt_orphans();
    }

    fn reap_orphans(&self, kept: Option<Pid>) {
        descendants::reap_orphans(kept);
    }

    fn signal_outside(&self, group: Pid, ancestor: Pid, signal: Signal) {
        descendants::signal_outside(group, ancestor, signal);
    }

    fn end_descendants(&self, ancestor: Pid) {
        descendants::end(ancestor);
    }

    fn signal_attached(&self, _group: Pid, ancestor: Pid, signal: Signal) {
        descendants::signal_attached(ancestor, signal);
    }

    fn has_attached(&self, _group: Pid, ancestor: Pid) -> bool {
        descendants::has_attached(ancestor)
    }

    fn has_descendants(&self, ancestor: Pid) -> bool {
        !descendants::are_gone(ancestor)
    }
}

struct LinuxEvents {
    signals: SignalFd,
    timer: OwnedFd,
}

impl Events for LinuxEvents {
    fn wait(&self, socket: Option<BorrowedFd<'_>>, until: Boottime) -> io::Result<()> {
        // Zero turns the timer off.
        let nanos = if until == Boottime::NEVER { 0 } else { until.as_nanos() };
        let it_value = timespec(Duration::from_nanos(nanos));
        let setting = Itimerspec { it_interval: timespec(Duration::ZERO), it_value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &setting)?;
        await_input([self.signals.as_fd(), self.timer.as_fd()].into_iter().chain(socket), None)
    }

    fn take_signal(&mut self) -> Option<(i32, Option<u32>)> {
        let signal = self.signals.read_signal().ok()??;
        Some((signal.ssi_signo.cast_signed(), Some(signal.ssi_pid)))
    }
}

fn signal_descriptor(signals: &SigSet) -> io::Result<SignalFd> {
    Ok(SignalFd::with_flags(signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?)
}

/// Reads SIGTSTP from a file descriptor. With a handler for it this process could only stop itself by SIGSTOP, and a
/// `tenure lock` around this one would not know that the user has stopped the job.
fn listen_for_stops(to: mpsc::Sender<Signal>) -> io::Result<()> {
    let stop = SigSet::from(Named::SIGTSTP);
    stop.thread_block()?;
    let stops = signal_descriptor(&stop)?.as_fd().try_clone_to_owned()?;
    // It is read like a pipe, for which the runtime has a safe interface.
    let stops = Receiver::from_owned_fd_unchecked(stops)?;
    tokio::spawn(async move {
        while stops.readable().await.is_ok() {
            match stops.try_read(&mut [0; SIGNAL_INFO_BYTES]) {
                Ok(_) => {
                    let _ = to.try_send(Signal::TSTP);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    });
    Ok(())
}

/// The signal that stopped the process since the last call.
fn take_stop(pid: Pid) -> io::Result<Option<i32>> {
    match wait_quietly(pid, WaitIdOptions::STOPPED | WaitIdOptions::NOHANG) {
        Ok(status) => Ok(status.and_then(|status| status.stopping_signal())),
        // Without EXITED, `waitid` reports no child if the process is dead.
        Err(rustix::io::Errno::CHILD) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// How the process ended, if it has. It is not reaped, so that its id is not reused.
fn peek_exit(pid: Pid) -> io::Result<Option<ExitStatus>> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let Some(status) = wait_quietly(pid, options)? else { return Ok(None) };
    let ended = status.exit_status().map(ExitStatus::Exited);
    Ok(ended.or_else(|| status.terminating_signal().map(ExitStatus::Signalled)))
}

/// Reaps a process that has ended, which frees its id.
fn reap(pid: Pid) {
    // It has ended, and no other code waits for it.
    let _ = wait_quietly(pid, WaitIdOptions::EXITED | WaitIdOptions::NOHANG);
}

fn wait_quietly(pid: Pid, options: WaitIdOptions) -> rustix::io::Result<Option<WaitIdStatus>> {
    loop {
        match waitid(WaitId::Pid(pid), options) {
            Err(rustix::io::Errno::INTR) => {}
            other => return other,
        }
    }
}

/// Whether no member of the group runs any more. Without /proc this is unknown, and the group counts as alive.
fn group_is_gone(group: Pid) -> bool {
    let Ok(processes) = std::fs::read_dir("/proc") else { return false };
    let group = group.as_raw_nonzero().get();
    !processes.flatten().any(|process| {
        let is_process = process.file_name().to_str().is_some_and(|n| n.parse::<u32>().is_ok());
        is_process
            && std::fs::read_to_string(process.path().join("stat"))
                .is_ok_and(|stat| runs_in_group(&stat, group))
    })
}

/// Parses `pid (comm) state ppid pgrp …`. The name in brackets may contain any character.
fn runs_in_group(stat: &str, group: i32) -> bool {
    let Some((_, rest)) = stat.rsplit_once(") ") else { return false };
    let mut fields = rest.split_ascii_whitespace();
    let dead = matches!(fields.next(), Some("Z" | "X") | None);
    !dead && fields.nth(1).and_then(|field| field.parse().ok()) == Some(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exited_process_keeps_its_id_until_reaped() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = Pid::from_child(&child);
        let status = loop {
            if let Some(status) = peek_exit(pid).unwrap() {
                break status;
            }
            std::thread::yield_now();
        };
        assert_eq!(status, ExitStatus::Exited(0));
        assert_eq!(peek_exit(pid).unwrap(), Some(status), "its id is not reused");
        reap(pid);
        assert!(child.wait().is_err(), "it was let go");
    }

    #[test]
    fn dead_and_foreign_processes_are_not_members() {
        assert!(runs_in_group("12 (a) b) S 1 10 10 0", 10));
        assert!(!runs_in_group("12 (sh) Z 1 10 10 0", 10));
        assert!(!runs_in_group("12 (sh) S 10 11 10 0", 10));
        assert!(!runs_in_group("12", 10));
    }
}
