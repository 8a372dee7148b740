//! A line at the bottom of the terminal that is updated in place, such as a position in a queue or the progress of a
//! test. It is on standard error.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

/// Returns to the beginning of the line and clears it.
const CLEAR: &str = "\r\x1b[K";
/// A line that the terminal has wrapped cannot be updated in place, so long ones are cut off.
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";

/// Whether the line is shown. A process has one terminal, and every message must clear the line first.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// Whether standard error can show such a line.
pub(crate) fn is_supported() -> bool {
    let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    io::stderr().is_terminal() && !is_dumb
}

/// The line, which is cleared when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct StatusLine {}

impl StatusLine {
    /// Shows a line in place of the previous one. The caller has escaped foreign text.
    pub(crate) fn show(&self, text: &str) {
        IS_SHOWN.store(true, Ordering::Relaxed);
        write(&format!("{CLEAR}{WRAP_OFF}{text}{WRAP_ON}"));
    }

    /// Keeps the present text: the next one is shown on a new line.
    pub(crate) fn keep(&self) {
        if IS_SHOWN.swap(false, Ordering::Relaxed) {
            write("\n");
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        clear();
    }
}

/// Removes the line, if it is shown, to make room for a message.
pub(crate) fn clear() {
    if IS_SHOWN.swap(false, Ordering::Relaxed) {
        write(CLEAR);
    }
}

fn write(text: &str) {
    let mut terminal = io::stderr().lock();
    // If standard error is closed, there is no other place for the line.
    let _ = terminal.write_all(text.as_bytes()).and_then(|()| terminal.flush());
}
