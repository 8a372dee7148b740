//! The watchdog: a process that is the parent of the command and knows its deadline.
//!
//! The wrapper, which holds the lock, may be killed, frozen or starved. The watchdog only waits, so it ends the command
//! in time even then. Three processes run:
//!
//! ```text
//! tenure lock …        the wrapper: holds the lock, sends each new deadline to the watchdog over a socket
//!   tenure __sentinel  its own process group, so that Ctrl-C and Ctrl-Z do not reach it
//!     CMD …            the leader of a third group; first a moment of `tenure __run`, which on Linux has the
//!                      kernel kill it when the watchdog dies, enters the foreground if it may, and becomes CMD
//! ```
//!
//! The end of the socket shows the watchdog that the wrapper has died. What differs between Linux and other systems is
//! behind [`Platform`].

#[cfg(target_os = "linux")]
mod descendants;
mod exec_error;
mod group;
mod handle;
mod kill_schedule;
#[cfg(target_os = "linux")]
mod linux;
mod options;
mod platform;
mod portable;
mod protocol;
mod runner;
mod unit_stop;

pub(crate) use exec_error::{explain_spawn_error, is_executable};
pub(crate) use group::{FORWARDED_SIGNALS, TERMINATING_SIGNALS, end_group};
pub(crate) use handle::{Launch, NAME as WATCHDOG, Watchdog};
pub(crate) use kill_schedule::Deadline;
pub(crate) use options::WatchdogOptions;
pub(crate) use platform::platform;
pub(crate) use protocol::{FromWatchdog, ToWatchdog};
pub(crate) use runner::{NAME as RUN, run};

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};

use crate::boottime::Boottime;
use group::{ExitStatus, ProcessChange, signal_set};
use kill_schedule::{KillSchedule, KillStep};
use platform::{Events, Platform};
use unit_stop::UnitStop;

/// How often the rest of a process group is checked once its leader is dead.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long the processes of a failed command may end by themselves, as one that writes its log does.
const FAILURE_DELAY: Duration = Duration::from_secs(2);
/// Longest message of the wrapper.
const LINE_BYTES_MAX: usize = 256;

/// Runs the watchdog. It reports to the wrapper over the socket on standard input; its exit code is not used.
pub(crate) fn watch(arguments: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    let Some(options) = WatchdogOptions::read(arguments) else {
        eprintln!("tenure: this is an internal command; use tenure lock");
        return ExitCode::from(64);
    };
    match WatchdogLoop::start(&options).and_then(|mut watch| watch.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure: cannot start or supervise the command: {error}");
            ExitCode::from(69)
        }
    }
}

/// State of the watchdog's loop.
struct WatchdogLoop {
    platform: &'static dyn Platform,
    /// Does not block.
    socket: UnixStream,
    /// Whether the wrapper still has its end of the socket open.
    wrapper_lives: bool,
    /// The beginning of an incomplete line.
    partial_line: Vec<u8>,
    events: Box<dyn Events>,
    command: Pid,
    /// Set when the process of the command has ended.
    ended: Option<ExitStatus>,
    /// Whether a signal that asks to end was forwarded.
    got_terminating_signal: bool,
    /// Whether the command has failed by itself. Its detached processes then stay, as after a success.
    has_failed: bool,
    unit_stop: UnitStop,
    schedule: KillSchedule,
    grace: Duration,
    /// Whether the command may be killed.
    may_kill: bool,
}

impl WatchdogLoop {
    fn start(options: &WatchdogOptions) -> io::Result<Self> {
        let platform = platform();
        signal_set().thread_block()?;
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let input = handle::receive_input(&socket)?;
        socket.set_nonblocking(true)?;
        if options.may_kill {
            platform.adopt_orphans();
        }
        let command = runner::start(options, input)?;
        let events = platform.events().inspect_err(|_| end_group(command))?;
        let watch = WatchdogLoop {
            platform,
            socket,
            wrapper_lives: true,
            partial_line: Vec::new(),
            events,
            command,
            ended: None,
            got_terminating_signal: false,
            has_failed: false,
            unit_stop: UnitStop::of_process(),
            schedule: KillSchedule::new(options.deadline),
            grace: options.grace,
            may_kill: options.may_kill,
        };
        watch.send_message(FromWatchdog::Started(command.as_raw_nonzero().get()));
        Ok(watch)
    }

    fn run(&mut self) -> io::Result<()> {
        loop {
            self.run_due_steps();
            self.check_command()?;
            if let Some(status) = self.ended.filter(|_| self.is_over()) {
                self.platform.reap(self.command);
                self.send_final(status.into());
                return Ok(());
            }
            self.sleep()?;
            self.forward_signals();
            self.receive();
        }
    }

    fn run_due_steps(&mut self) {
        if self.unit_stop.take_due(Boottime::now()) {
            self.forward(Signal::TERM);
        }
        while let Some(act) = self.schedule.due(Boottime::now()) {
            match act {
                KillStep::Terminate => {
                    match self.has_failed {
                        true => self.send_message(FromWatchdog::Cleaning),
                        false => self.send_unless_ended(FromWatchdog::Terminated),
                    }
                    if !self.unit_stop.has_reached_all() {
                        self.signal_all(Signal::TERM);
                    }
                    // A stopped process would not handle SIGTERM otherwise.
                    self.signal_all(Signal::CONT);
                }
                KillStep::Kill => self.send_unless_ended(FromWatchdog::Killed),
            }
        }
        if self.schedule.is_killed() && self.has_failed {
            self.signal_all(Signal::KILL);
        } else if self.schedule.is_killed() {
            self.signal_group(Signal::KILL);
            self.platform.end_descendants(getpid());
        }
    }

    fn check_command(&mut self) -> io::Result<()> {
        if self.ended.is_some() {
            return Ok(());
        }
        self.ended = loop {
            match self.platform.next_change(self.command)? {
                Some(ProcessChange::Stopped(signal)) => {
                    self.send_message(FromWatchdog::Stopped(signal))
                }
                Some(ProcessChange::Ended(status)) => break Some(status),
                None => break None,
            }
        };
        let Some(status) = self.ended.filter(|_| self.may_kill) else { return Ok(()) };
        let is_ending = self.got_terminating_signal || self.schedule.is_ending();
        // The lock is released only after the end of the whole command, unless that has succeeded.
        match status {
            ExitStatus::Exited(0) if !self.got_terminating_signal => {}
            ExitStatus::Exited(_) if !is_ending => {
                self.has_failed = true;
                self.schedule.end(Boottime::now().plus(FAILURE_DELAY), self.grace);
            }
            _ => self.schedule.end(Boottime::now(), self.grace),
        }
        Ok(())
    }

    /// Whether a command that has ended needs no more attention. After a success its background processes may stay, as in
    /// a shell, after a failure only the detached ones, and after a forced end none.
    fn is_over(&self) -> bool {
        let is_gone = || match self.has_failed {
            true => !self.platform.has_attached(self.command, getpid()),
            false => {
                self.platform.is_group_gone(self.command)
                    && !self.platform.has_descendants(getpid())
            }
        };
        if !self.schedule.is_ending() || is_gone() {
            return true;
        }
        // Without a wrapper no lock is released, so there is no hurry.
        let in_vain = self.wrapper_lives && self.schedule.has_given_up(Boottime::now());
        if in_vain
            && (self.platform.has_survivors(self.command)
                || self.platform.has_descendants(getpid()))
        {
            self.send_message(FromWatchdog::Left);
        }
        in_vain
    }

    /// Waits for an event or the next step.
    fn sleep(&self) -> io::Result<()> {
        let mut until = self.schedule.wake_at().min(self.unit_stop.wake_at());
        if self.ended.is_some() {
            until = until.min(Boottime::now().plus(GROUP_CHECK_INTERVAL));
        }
        self.events.wait(self.wrapper_lives.then(|| self.socket.as_fd()), until)
    }

    /// Forwards signals to the watchdog, which are meant for the command.
    fn forward_signals(&mut self) {
        while let Some((number, sender)) = self.events.take_signal() {
            match Signal::from_named_raw(number) {
                Some(Signal::CHILD) => self.platform.reap_orphans(Some(self.command)),
                Some(Signal::TERM) if self.unit_stop.is_manager(sender) => {
                    self.got_terminating_signal = true;
                    self.unit_stop.note_signal_of_manager();
                }
                Some(signal) => self.forward(signal),
                None => {}
            }
        }
    }

    fn receive(&mut self) {
        let mut bytes = [0; 1024];
        while self.wrapper_lives {
            match self.socket.read(&mut bytes) {
                Ok(0) => self.handle_lost_wrapper(),
                Ok(length) => self.handle_bytes(&bytes[..length]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(_) => self.handle_lost_wrapper(),
            }
        }
    }

    fn handle_bytes(&mut self, bytes: &[u8]) {
        for byte in bytes {
            if *byte != b'\n' {
                // No valid message is longer; a truncated one is ignored.
                if self.partial_line.len() < LINE_BYTES_MAX {
                    self.partial_line.push(*byte);
                }
                continue;
            }
            let line = std::mem::take(&mut self.partial_line);
            let message = std::str::from_utf8(&line).ok().and_then(|line| line.parse().ok());
            match message {
                Some(ToWatchdog::Deadline(deadline)) if self.may_kill => {
                    self.schedule.set(deadline)
                }
                Some(ToWatchdog::Signal(number)) => match Signal::from_named_raw(number) {
                    Some(Signal::TERM) => {
                        self.got_terminating_signal = true;
                        self.unit_stop.note_signal_of_wrapper(Boottime::now());
                    }
                    Some(signal) => self.forward(signal),
                    None => {}
                },
                Some(ToWatchdog::GroupSignal(number)) => {
                    if let Some(signal) = Signal::from_named_raw(number) {
                        self.note_terminating_signal(signal);
                        self.signal_group(signal);
                    }
                }
                _ => {}
            }
        }
    }

    fn handle_lost_wrapper(&mut self) {
        self.wrapper_lives = false;
        if self.may_kill {
            self.schedule.end(Boottime::now(), self.grace);
        }
    }

    /// Signals the command alone, as if it ran without Tenure: a server that reloads or shuts down decides itself about
    /// its workers.
    fn forward(&mut self, signal: Signal) {
        self.note_terminating_signal(signal);
        // After its end the id may belong to another process.
        if self.ended.is_none() {
            // Fails only if the command runs as another user.
            let _ = kill_process(self.command, signal);
        }
    }

    fn note_terminating_signal(&mut self, signal: Signal) {
        self.got_terminating_signal |= TERMINATING_SIGNALS.contains(&signal);
    }

    /// Signals all processes that have to end.
    fn signal_all(&self, signal: Signal) {
        if self.has_failed {
            return self.platform.signal_attached(self.command, getpid(), signal);
        }
        self.signal_group(signal);
        // Jobs of a shell have groups of their own, and do not end with the shell.
        self.platform.signal_outside(self.command, getpid(), signal);
    }

    fn signal_group(&self, signal: Signal) {
        // Fails only if the group is gone. Its id cannot be reused while it has a member, dead or alive.
        let _ = kill_process_group(self.command, signal);
    }

    /// Steps that affect only what the command left behind are not reported.
    fn send_unless_ended(&self, what: FromWatchdog) {
        if self.ended.is_none() {
            self.send_message(what);
        }
    }

    /// Sends a message, or drops it if the wrapper does not read: it must not block the watchdog.
    fn send_message(&self, what: FromWatchdog) {
        let _ = (&self.socket).write_all(format!("{what}\n").as_bytes());
    }

    /// Sends the last message, which may block. It fails only if the wrapper is gone.
    fn send_final(&self, what: FromWatchdog) {
        let _ = self.socket.set_nonblocking(false);
        self.send_message(what);
    }
}
