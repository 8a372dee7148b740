//! Writes log lines on a thread of their own, so that a subscriber which blocks or panics stops no renewal.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{SyncSender, sync_channel};

use parking_lot::Mutex;

/// Lines that wait for the subscriber. Further ones are dropped.
const LINES_MAX: usize = 256;

type Line = Box<dyn FnOnce() + Send>;

/// Runs `line`, which calls a macro of `tracing`. Never blocks.
pub(crate) fn log(line: impl FnOnce() + Send + 'static) {
    static LINES: Mutex<Option<SyncSender<Line>>> = Mutex::new(None);
    let mut lines = LINES.lock();
    *lines = lines.take().or_else(start_thread);
    if let Some(lines) = &*lines {
        let _full = lines.try_send(Box::new(line));
    }
}

fn start_thread() -> Option<SyncSender<Line>> {
    let (sender, lines) = sync_channel::<Line>(LINES_MAX);
    let write = move || lines.iter().for_each(|line| drop(catch_unwind(AssertUnwindSafe(line))));
    std::thread::Builder::new().name("tenure-events".into()).spawn(write).ok().map(|_| sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_that_blocks_or_panics_stops_neither_the_caller_nor_later_lines() {
        let (sender, written) = sync_channel(0);
        log(|| panic!("a broken subscriber"));
        log(move || sender.send(()).unwrap());
        written.recv().unwrap();
    }
}
