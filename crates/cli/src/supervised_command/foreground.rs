//! Passes the terminal between this program and the command, as a shell does with its jobs.

use rustix::process::{Pid, Signal, getpgrp, getsid, kill_current_process_group};

use super::signals::stop_this_process;
use crate::output::terminal::Terminal;
use crate::watchdog::platform;

/// The terminal, and whether the command was in its foreground.
pub(super) struct Foreground {
    terminal: Option<Terminal>,
    /// Whether the command was put in the foreground. Then it leaves and enters the foreground with the job.
    given: bool,
}

impl Foreground {
    pub(super) fn new() -> Self {
        let terminal = Terminal::open();
        let given = terminal.as_ref().is_some_and(Terminal::suits_command);
        Foreground { terminal, given }
    }

    /// The command gets the terminal only when it needs it.
    pub(super) fn on_demand() -> Self {
        Foreground { terminal: Terminal::open(), given: false }
    }

    /// Whether the command enters the foreground before it starts.
    pub(super) fn starts_in_front(&self) -> bool {
        self.given
    }

    /// Whether a signal to this process came from the terminal, which signals a whole process group for a key or a new
    /// size.
    ///
    /// It does so only while this job is in the foreground and the command is not, as in `tenure lock … | less`. Then a
    /// signal of this kind from kill(1) is taken for a key, too.
    pub(super) fn has_sent(&self, signal: Signal) -> bool {
        matches!(signal, Signal::INT | Signal::QUIT | Signal::TSTP | Signal::WINCH)
            && self.terminal.as_ref().is_some_and(Terminal::is_ours)
    }

    /// Puts the command in the foreground, if this job is there.
    pub(super) fn give(&mut self, group: Pid) -> bool {
        let Some(terminal) = self.terminal.as_ref().filter(|terminal| terminal.is_ours()) else {
            return false;
        };
        self.given = terminal.give(group).is_ok();
        self.given
    }

    /// Stops this process after its command, so that the shell sees that the whole job is stopped. Returns when the
    /// shell continues the job.
    pub(super) fn stop_with(&mut self, group: Pid) {
        // Without a shell that could continue it a job must not stop. The kernel treats orphaned groups alike.
        if self.terminal.is_none() || !has_job_control() {
            return;
        }
        if let Some(terminal) = self.terminal.as_ref().filter(|_| self.given) {
            terminal.take_back(group);
            // Ctrl-Z has stopped only the group of the command, and the rest of this job must stop as well. Fails only
            // for processes of other users, which are not part of it.
            platform().stop_by(&|| _ = kill_current_process_group(Signal::TSTP));
        } else {
            stop_this_process();
        }
    }

    /// The job continues: puts the command in the foreground again, if it was there and the job is there now.
    pub(super) fn resume(&mut self, group: Pid) {
        if let Some(terminal) = self.terminal.as_ref().filter(|_| self.given)
            && terminal.is_ours()
        {
            // If this fails, the command is stopped when it needs the terminal, and gets it then.
            let _ = terminal.give(group);
        }
    }

    /// The command has ended.
    pub(super) fn take_back(&self, group: Pid) {
        if let Some(terminal) = self.terminal.as_ref().filter(|_| self.given) {
            terminal.take_back(group);
        }
    }
}

/// Whether the leader of our session, the shell, is in another process group: then it runs jobs, and we are one.
fn has_job_control() -> bool {
    getsid(None).is_ok_and(|leader| leader != getpgrp())
}
