//! The terminal: confirmations by its user, and passing it to a command and back, as a shell does.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Write};

use nix::sys::signal::{SigSet, Signal};
use rustix::process::{Pid, getpgrp};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use crate::failure::Failure;

/// Whether a user can be asked for confirmation.
pub(crate) fn can_confirm() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks for confirmation; only `y` and `yes` confirm. The caller escapes foreign text in the question.
pub(crate) fn confirm(question: &str) -> Result<bool, Failure> {
    let written = write!(io::stderr().lock(), "tenure: {question} [y/N] ");
    written.map_err(Failure::output)?;
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    read.map_err(|error| Failure::usage(format!("cannot read the answer: {error}")))?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

/// The controlling terminal of this process.
pub(crate) struct Terminal(File);

impl Terminal {
    /// `None` without a terminal, as under cron.
    pub(crate) fn open() -> Option<Self> {
        File::open("/dev/tty").ok().map(Terminal)
    }

    /// Whether our process group is in the foreground.
    pub(crate) fn is_ours(&self) -> bool {
        tcgetpgrp(&self.0).is_ok_and(|group| group == getpgrp())
    }

    /// Whether the command should start in the foreground: we are there, and its standard input and output are the
    /// terminal. In `tenure lock … | less` it is `less` that reads keys.
    pub(crate) fn suits_command(&self) -> bool {
        io::stdin().is_terminal() && io::stdout().is_terminal() && self.is_ours()
    }

    /// Puts a process group in the foreground.
    pub(crate) fn give(&self, group: Pid) -> io::Result<()> {
        self.set(group)
    }

    /// Returns to the foreground if `from` is there now. A shell that has taken the terminal back keeps it.
    pub(crate) fn take_back(&self, from: Pid) {
        if tcgetpgrp(&self.0).is_ok_and(|group| group == from) {
            // Fails only if the terminal is gone.
            let _ = self.set(getpgrp());
        }
    }

    /// A background process that changes the foreground group is stopped by SIGTTOU unless it blocks that signal.
    fn set(&self, group: Pid) -> io::Result<()> {
        let mut stop = SigSet::empty();
        stop.add(Signal::SIGTTOU);
        let before = stop.thread_swap_mask(nix::sys::signal::SigmaskHow::SIG_BLOCK)?;
        let set = tcsetpgrp(&self.0, group);
        before.thread_set_mask()?;
        Ok(set?)
    }
}
