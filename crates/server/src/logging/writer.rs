//! Writes log lines in a thread of its own, so that a blocked standard error does not delay requests.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::Duration;

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

/// Ordinary lines that wait to be written; further ones are dropped and counted.
const LINES_MAX: usize = 4096;
/// With this many lines about operators waiting, the server accepts no further action.
pub(crate) const ACTION_BACKLOG_MAX: usize = 4096;
/// Lines about operators that wait. The rest of the room is for actions in progress, and for those at other servers.
const OPERATOR_LINES_MAX: usize = 100_000;
/// The field that only events about an operator's action have.
const OPERATOR_FIELD: &str = "by";
/// How long a process waits at its end until the last lines are written.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// Queues lines for the thread that writes them; cheap to clone.
#[derive(Clone)]
pub(super) struct LogWriter {
    queue: Sender<WriterMessage>,
    counts: Arc<LineCounts>,
}

#[derive(Default)]
struct LineCounts {
    /// Lines in the queue, by [`LineKind`].
    waiting: [AtomicUsize; 2],
    lost: AtomicU64,
}

/// Each kind has its own room in the queue.
#[derive(Clone, Copy)]
enum LineKind {
    Ordinary,
    Operator,
}

enum WriterMessage {
    Line(LineKind, Vec<u8>),
    /// Acknowledged when all lines before it are written.
    Flush(SyncSender<()>),
}

impl LogWriter {
    /// Starts the thread that writes to `target`.
    pub(super) fn to(target: impl Write + Send + 'static) -> io::Result<Self> {
        let (queue, messages) = channel();
        let counts = Arc::new(LineCounts::default());
        let writer = LogWriter { queue, counts: counts.clone() };
        let name = "tenure-lines".to_owned();
        std::thread::Builder::new()
            .name(name)
            .spawn(move || write_lines(target, &messages, &counts))?;
        Ok(writer)
    }

    /// Waits until all lines are written, but not longer than [`FLUSH_MAX`].
    pub(super) fn flush(&self) {
        let (done, is_done) = sync_channel(1);
        if self.queue.send(WriterMessage::Flush(done)).is_ok() {
            // If the output is still blocked, the last lines are lost.
            let _ = is_done.recv_timeout(FLUSH_MAX);
        }
    }

    pub(super) fn has_room_for_action(&self) -> bool {
        self.counts.waiting(LineKind::Operator).load(Relaxed) < ACTION_BACKLOG_MAX
    }

    pub(super) fn count_lost_line(&self) {
        self.counts.lost.fetch_add(1, Relaxed);
    }

    pub(super) fn lost_lines(&self) -> u64 {
        self.counts.lost.load(Relaxed)
    }
}

impl LineCounts {
    fn waiting(&self, kind: LineKind) -> &AtomicUsize {
        &self.waiting[kind as usize]
    }
}

fn write_lines(mut target: impl Write, messages: &Receiver<WriterMessage>, counts: &LineCounts) {
    let mut reported = 0;
    while let Ok(message) = messages.recv() {
        match message {
            WriterMessage::Line(kind, line) => {
                counts.waiting(kind).fetch_sub(1, Relaxed);
                // The server also runs with a closed standard error, where a report would fail, too.
                if target.write_all(&line).is_err() {
                    counts.lost.fetch_add(1, Relaxed);
                    continue;
                }
            }
            WriterMessage::Flush(done) => drop(done.try_send(())),
        }
        let lost = counts.lost.load(Relaxed);
        // A full queue would drop the report.
        if lost > reported && counts.waiting(LineKind::Ordinary).load(Relaxed) < LINES_MAX / 2 {
            tracing::warn!(event = "log_lines_lost", lines = lost - reported);
            reported = lost;
        }
    }
}

/// Queues one line.
pub(super) struct LineWriter<'a>(&'a LogWriter, LineKind);

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter(self, LineKind::Ordinary)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> LineWriter<'a> {
        match event.fields().field(OPERATOR_FIELD) {
            Some(_) => LineWriter(self, LineKind::Operator),
            None => self.make_writer(),
        }
    }
}

impl Write for LineWriter<'_> {
    /// Every call is a whole line: events are formatted before they are written.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let LineWriter(writer, kind) = *self;
        let max = match kind {
            LineKind::Ordinary => LINES_MAX,
            LineKind::Operator => OPERATOR_LINES_MAX,
        };
        let waiting = writer.counts.waiting(kind);
        if waiting.fetch_add(1, Relaxed) >= max
            || writer.queue.send(WriterMessage::Line(kind, line.to_vec())).is_err()
        {
            waiting.fetch_sub(1, Relaxed);
            writer.count_lost_line();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tracing_subscriber::util::SubscriberInitExt;

    use super::*;

    /// A reader that reads only while it is not locked.
    #[derive(Clone, Default)]
    struct Reader(Arc<Mutex<Vec<u8>>>);

    impl Write for Reader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_blocked_output_counts_lost_lines_and_keeps_those_of_operators() {
        let reader = Reader::default();
        let writer = LogWriter::to(reader.clone()).unwrap();
        let stalled = reader.0.lock();
        let _log = tracing_subscriber::fmt().with_writer(writer.clone()).set_default();
        (0..LINES_MAX + 100).for_each(|_| tracing::warn!(event = "lock_expired"));
        assert!(writer.lost_lines() >= 99 && writer.has_room_for_action());
        (0..=ACTION_BACKLOG_MAX).for_each(|_| tracing::warn!(event = "lock_broken", by = "ops"));
        assert!(!writer.has_room_for_action());
        drop(stalled);
        let (done, is_done) = sync_channel(1);
        writer.queue.send(WriterMessage::Flush(done)).unwrap();
        is_done.recv().unwrap();
        let text = String::from_utf8(reader.0.lock().clone()).unwrap();
        assert_eq!(text.matches("lock_broken").count(), ACTION_BACKLOG_MAX + 1);
        let missing = LINES_MAX + 100 - text.matches("lock_expired").count();
        assert_eq!(writer.lost_lines(), missing as u64);
        assert!(writer.has_room_for_action());
    }
}
