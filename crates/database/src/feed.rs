//! A buffer of recent changes for readers, including readers that reconnect.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tenure_core::{Change, SessionFilter, WallTime};
use tenure_store::Cursor;
use tokio::sync::watch;

/// Records with changes that are kept, unless the settings have another limit.
pub(crate) const CHANGES_KEPT_MAX: usize = 100_000;
/// Bytes of row values in the kept changes.
const VALUES_KEPT_BYTES_MAX: usize = 64 << 20;
/// Cursors kept of writes without a change for readers, such as keep-alives.
const EMPTY_CURSORS_MAX: usize = 1_000;
/// Records returned to a reader at once.
const PAGE_MAX: usize = 256;
/// Bytes of row values after which a page ends.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// The cursor before the oldest kept change.
const OLDEST_CURSOR: &str = "0";

/// The next event of a subscription.
pub type Event = tenure_core::Event<Cursor>;

/// The changes of one write.
#[derive(Debug)]
struct Entry {
    cursor: Cursor,
    changes: Vec<Change>,
    /// When the write was observed. Its own time is that of another machine.
    seen_at: WallTime,
}

#[derive(Debug, Default)]
struct ChangeBuffer {
    /// Most entries that are kept.
    kept_max: usize,
    /// How long entries are kept.
    kept_for: Duration,
    /// All changes from this time on are kept.
    complete_since: WallTime,
    /// The number of the oldest entry.
    first: u64,
    entries: VecDeque<Entry>,
    /// Cursors between the entries, each with the number of the next entry. A reader that returns with such a cursor
    /// need not read from the database.
    empty_cursors: VecDeque<(Cursor, u64)>,
    /// Bytes of row values in the entries.
    bytes: usize,
    end: Option<Cursor>,
    /// The cursor before the oldest entry, if there is one.
    before: Option<Cursor>,
    /// Readers that are before this number have missed changes.
    gap_at: u64,
    closed: bool,
}

impl ChangeBuffer {
    fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn end(&self) -> Cursor {
        self.end.clone().unwrap_or_else(|| Cursor::new(OLDEST_CURSOR))
    }

    fn before(&self) -> Cursor {
        self.before.clone().unwrap_or_else(|| Cursor::new(OLDEST_CURSOR))
    }
}

/// The shared buffer, and a signal for its readers.
#[derive(Debug)]
pub(crate) struct Feed {
    buffer: Arc<Mutex<ChangeBuffer>>,
    signal: watch::Sender<()>,
}

impl Feed {
    /// A feed that keeps at most `kept_max` entries.
    pub(crate) fn new(kept_max: usize) -> Self {
        let buffer = ChangeBuffer { kept_max, kept_for: Duration::MAX, ..ChangeBuffer::default() };
        Feed { buffer: Arc::new(Mutex::new(buffer)), signal: watch::Sender::new(()) }
    }

    /// Adds the changes of one write.
    pub(crate) fn push(&self, cursor: Cursor, changes: Vec<Change>, now: WallTime) {
        let mut buffer = self.buffer.lock();
        let end = buffer.end.replace(cursor.clone());
        if changes.is_empty() {
            let next = buffer.next();
            buffer.empty_cursors.push_back((cursor, next));
            if buffer.empty_cursors.len() > EMPTY_CURSORS_MAX {
                buffer.empty_cursors.pop_front();
            }
            return;
        }
        if buffer.entries.is_empty() {
            buffer.before = end;
        }
        buffer.bytes += bytes_of(&changes);
        buffer.entries.push_back(Entry { cursor, changes, seen_at: now });
        // The newest entry stays, however large it is.
        while buffer.entries.len() > buffer.kept_max
            || buffer.bytes > VALUES_KEPT_BYTES_MAX && buffer.entries.len() > 1
            || buffer
                .entries
                .front()
                .is_some_and(|oldest| now.since(oldest.seen_at) > buffer.kept_for)
        {
            let Some(oldest) = buffer.entries.pop_front() else { break };
            (buffer.before, buffer.complete_since) = (Some(oldest.cursor), oldest.seen_at);
            buffer.bytes -= bytes_of(&oldest.changes);
            buffer.first += 1;
        }
        drop(buffer);
        self.signal.send_replace(());
    }

    /// Changes are missing: drops all entries and continues from `cursor`.
    pub(crate) fn restart(&self, cursor: Cursor, now: WallTime) {
        let mut buffer = self.buffer.lock();
        buffer.complete_since = now;
        // The gap has a number of its own, so that a reader that had received everything before it is informed, too.
        buffer.first = buffer.next() + 1;
        buffer.entries.clear();
        buffer.empty_cursors.clear();
        buffer.bytes = 0;
        buffer.gap_at = buffer.first;
        buffer.before = None;
        buffer.end = Some(cursor);
        drop(buffer);
        self.signal.send_replace(());
    }

    pub(crate) fn end(&self) -> Cursor {
        self.buffer.lock().end()
    }

    /// Where a reader of the oldest changes starts. A real cursor if one is known, because what is the oldest change
    /// when the reader returns may be a later one.
    pub(crate) fn oldest(&self) -> Cursor {
        let buffer = self.buffer.lock();
        if buffer.entries.is_empty() { buffer.end() } else { buffer.before() }
    }

    /// The cursor before the first kept change at or after a time.
    pub(crate) fn cursor_before(&self, time: WallTime) -> Cursor {
        let buffer = self.buffer.lock();
        let written_at = |entry: &Entry| entry.changes[0].at().unwrap_or(entry.seen_at);
        match buffer.entries.partition_point(|entry| written_at(entry) < time) {
            earlier if earlier == buffer.entries.len() => buffer.end(),
            0 => buffer.before(),
            earlier => buffer.entries[earlier - 1].cursor.clone(),
        }
    }

    pub(crate) fn complete_since(&self) -> WallTime {
        self.buffer.lock().complete_since
    }

    pub(crate) fn keep_for(&self, span: Duration) {
        self.buffer.lock().kept_for = span;
    }

    pub(crate) fn close(&self) {
        self.buffer.lock().closed = true;
        self.signal.send_replace(());
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.buffer.lock().next()
    }

    /// A reader that starts with entry `at`, or with what `direct` returns.
    pub(crate) fn subscription(
        &self,
        at: u64,
        direct: Option<DirectReader>,
        observes: bool,
        session: Option<SessionFilter>,
    ) -> Subscription {
        let (buffer, signal) = (self.buffer.clone(), self.signal.subscribe());
        Subscription { buffer, signal, at, direct, observes, session }
    }

    /// The number of the first entry after a cursor, if that entry is still kept.
    pub(crate) fn number_after(&self, after: &Cursor) -> Option<u64> {
        let buffer = self.buffer.lock();
        if *after == buffer.end() {
            return Some(buffer.next());
        }
        if after.as_str() == OLDEST_CURSOR || *after == buffer.before() {
            return Some(buffer.first);
        }
        if let Some(index) = buffer.entries.iter().rposition(|entry| entry.cursor == *after) {
            return Some(buffer.first + index as u64 + 1);
        }
        let (_, next) = buffer.empty_cursors.iter().rfind(|(cursor, _)| cursor == after)?;
        Some(*next).filter(|next| *next >= buffer.first)
    }
}

/// Bytes of the row values in changes. Everything else in a change is small.
fn bytes_of(changes: &[Change]) -> usize {
    let value = |change: &Change| match change {
        Change::Row(row) => {
            let previous = row.previous.as_ref().and_then(|previous| previous.value.as_ref());
            row.value.iter().chain(previous).map(|value| value.as_str().len()).sum()
        }
        Change::Lock(_) | Change::SessionEnded { .. } => 0,
    };
    changes.iter().map(value).sum()
}

/// A watch of the database for one subscription.
pub(crate) struct DirectReader {
    /// Each event with the cursor after it. The stream has no end.
    pub(crate) events: BoxStream<'static, (Event, Cursor)>,
    /// The cursor after the last event.
    pub(crate) at: Cursor,
}

/// A reader of changes.
pub struct Subscription {
    buffer: Arc<Mutex<ChangeBuffer>>,
    signal: watch::Receiver<()>,
    at: u64,
    /// Reads from the database while the buffer lacks the changes: they are too old, or this coordinator observes none.
    direct: Option<DirectReader>,
    /// Whether this coordinator adds all changes to the buffer.
    observes: bool,
    /// Restricts the changes to those of one session.
    session: Option<SessionFilter>,
}

impl Subscription {
    /// Whether the next changes are read from the database, which may take a while even if there are none.
    pub fn is_reading(&self) -> bool {
        self.direct.is_some()
    }

    /// The cursor from which a new subscription continues this one; `None` if it is no longer known.
    pub fn resume_cursor(&self) -> Option<Cursor> {
        if let Some(direct) = &self.direct {
            return Some(direct.at.clone());
        }
        let buffer = self.buffer.lock();
        if self.at == buffer.next() {
            return Some(buffer.end());
        }
        let last_read = usize::try_from(self.at.checked_sub(buffer.first + 1)?).ok()?;
        buffer.entries.get(last_read).map(|entry| entry.cursor.clone())
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Event {
        loop {
            // Marked as seen before the buffer is read, so that a later change or the end wakes this reader.
            self.signal.borrow_and_update();
            let event = match self.read_buffer() {
                None => self.wait().await,
                event => event,
            };
            match event {
                Some(Event::Changes(changes)) => match self.filter_session(changes) {
                    Some(event) => return event,
                    None => continue,
                },
                Some(event) => return event,
                None => {}
            }
        }
    }

    /// Waits for an event from the database, or for a change of the buffer (`None`).
    async fn wait(&mut self) -> Option<Event> {
        let from_database = async {
            let Some(direct) = &mut self.direct else { return std::future::pending().await };
            let (event, at) = direct.events.next().await.expect("the stream has no end");
            direct.at = at;
            event
        };
        let event = tokio::select! {
            biased;
            changed = self.signal.changed() => return changed.err().map(|_| Event::Stopping),
            event = from_database => event,
        };
        if self.observes && matches!(event, Event::Resync(_)) {
            let buffer = self.buffer.lock();
            let (at, end) = (buffer.next(), buffer.end());
            drop(buffer);
            (self.direct, self.at) = (None, at);
            return Some(Event::Resync(end));
        }
        Some(event)
    }

    fn filter_session(&self, mut changes: Vec<(Cursor, Change)>) -> Option<Event> {
        if let Some(filter) = self.session {
            changes.retain(|(_, change)| filter.matches(change));
        }
        (!changes.is_empty()).then_some(Event::Changes(changes))
    }

    /// The next event in the buffer. A reader of the database continues here as soon as it has reached the buffer's end.
    fn read_buffer(&mut self) -> Option<Event> {
        let buffer = self.buffer.lock();
        if buffer.closed {
            return Some(Event::Stopping);
        }
        if let Some(direct) = &self.direct {
            if self.observes && buffer.end.as_ref() == Some(&direct.at) {
                self.at = buffer.next();
                drop(buffer);
                self.direct = None;
            }
            return None;
        }
        if self.at < buffer.gap_at {
            self.at = buffer.next();
            return Some(Event::Resync(buffer.end()));
        }
        if self.at < buffer.first {
            return Some(Event::Slow);
        }
        let from = usize::try_from(self.at - buffer.first)
            .expect("an index into the buffer fits into memory");
        let page = buffer.entries.range(from..).take(PAGE_MAX);
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for Entry { cursor, changes: changes_of_write, .. } in page {
            self.at += 1;
            bytes += bytes_of(changes_of_write);
            changes.extend(changes_of_write.iter().map(|change| (cursor.clone(), change.clone())));
            if bytes >= PAGE_BYTES_MAX {
                break;
            }
        }
        (!changes.is_empty()).then_some(Event::Changes(changes))
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("at", &self.at).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tenure_core::{Revision, SessionId};

    use super::*;

    #[test]
    fn reader_resumes_from_a_cursor_without_changes() {
        let feed = Feed::new(2);
        let change = |revision| {
            let (revision, id, reason) =
                (Revision(revision), SessionId(7), tenure_core::SessionEnd::Closed);
            vec![Change::SessionEnded { revision, id, reason }]
        };
        feed.push(Cursor::new("1"), vec![], WallTime(0));
        feed.push(Cursor::new("2"), change(2), WallTime(0));
        feed.push(Cursor::new("3"), vec![], WallTime(0));
        feed.push(Cursor::new("4"), change(4), WallTime(0));
        let after = |cursor: &str| feed.number_after(&Cursor::new(cursor));
        assert_eq!(
            (after("1"), after("2"), after("3"), after("4")),
            (Some(0), Some(1), Some(1), Some(2))
        );
        feed.push(Cursor::new("5"), change(5), WallTime(0));
        assert_eq!(
            (after("1"), after("3")),
            (None, Some(1)),
            "a change after the first cursor was dropped"
        );
        feed.restart(Cursor::new("9"), WallTime(0));
        assert_eq!(after("3"), None, "changes are missing after it");
    }

    #[test]
    fn old_changes_are_dropped() {
        let feed = Feed::new(CHANGES_KEPT_MAX);
        feed.keep_for(Duration::from_millis(15));
        for at in [10, 20, 30] {
            let (revision, reason) = (Revision(at), tenure_core::SessionEnd::Closed);
            let change = Change::SessionEnded { revision, id: SessionId(7), reason };
            feed.push(Cursor::new(at.to_string()), vec![change], WallTime(at));
        }
        assert_eq!(feed.complete_since(), WallTime(10));
        let cursors = [0, 20, 21, 31].map(|at| feed.cursor_before(WallTime(at)));
        assert_eq!(cursors, ["10", "10", "20", "30"].map(Cursor::new));
    }

    #[test]
    fn gap_is_reported_to_a_reader_that_missed_nothing() {
        let feed = Feed::new(CHANGES_KEPT_MAX);
        let (buffer, signal) = (feed.buffer.clone(), feed.signal.subscribe());
        let mut reader =
            Subscription { buffer, signal, at: 0, direct: None, observes: true, session: None };
        assert_eq!(reader.next().now_or_never(), None);
        feed.restart(Cursor::new("7"), WallTime(0));
        assert_eq!(reader.next().now_or_never(), Some(Event::Resync(Cursor::new("7"))));
        assert_eq!(reader.next().now_or_never(), None);
    }
}
