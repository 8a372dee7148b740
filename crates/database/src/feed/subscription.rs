//! A reader of changes, from the buffer or from the database.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::{Change, SessionFilter, SessionReader};
use tenure_store::Cursor;
use tokio::sync::watch;

use super::buffer::{ChangeBuffer, Location, PAGE_BYTES_MAX};
use super::direct_reader::DirectReader;

/// Records returned to a reader at once.
const PAGE_MAX: usize = 256;

/// The next event of a subscription.
pub type Event = tenure_core::Event<Cursor>;

/// A reader of changes.
pub struct Subscription {
    pub(super) buffer: Arc<Mutex<ChangeBuffer>>,
    pub(super) changes: watch::Receiver<()>,
    pub(super) source: Source,
    /// The number after the last entry that was read from the buffer.
    pub(super) at: u64,
    /// Restricts the changes to those of one session.
    pub(super) filter: Option<SessionFilter>,
}

/// Where a subscription gets its changes.
pub(super) enum Source {
    /// All entries of the buffer.
    Buffer,
    /// The entries that concern one session, perhaps after a resync.
    Session { reader: SessionReader<u64>, resync: Option<Cursor> },
    /// The database, until the buffer has exactly the changes that follow.
    Replay { reader: DirectReader, progress: watch::Receiver<()>, is_ahead: bool },
    /// Only the database.
    Direct(DirectReader),
}

impl Subscription {
    /// Whether the next changes are read from the database, which may take a while even if there are none.
    pub fn is_reading(&self) -> bool {
        matches!(self.source, Source::Replay { .. } | Source::Direct(_))
    }

    /// The cursor from which a new subscription continues this one; `None` if it is no longer known.
    pub fn resume_cursor(&self) -> Option<Cursor> {
        let buffer = self.buffer.lock();
        match &self.source {
            Source::Replay { reader, .. } | Source::Direct(reader) => Some(reader.at.clone()),
            Source::Session { resync: Some(_), .. } => None,
            Source::Session { reader, .. } if !reader.has_signal() => Some(buffer.end.clone()),
            Source::Session { .. } | Source::Buffer => buffer.cursor_before(self.at),
        }
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Event {
        loop {
            // Marked as seen before the buffer is read, so that a later change or the end wakes this reader.
            self.changes.borrow_and_update();
            self.end_replay_if_possible();
            let event = match self.read_buffer() {
                None => self.wait().await,
                event => event,
            };
            match event {
                Some(Event::Changes(mut changes)) => {
                    changes.retain(|(_, change)| is_selected(self.filter, change));
                    if !changes.is_empty() {
                        return Event::Changes(changes);
                    }
                }
                Some(event) => return event,
                None => {}
            }
        }
    }

    fn end_replay_if_possible(&mut self) {
        let Source::Replay { reader, progress, is_ahead } = &mut self.source else { return };
        progress.borrow_and_update();
        let location = self.buffer.lock().locate(&reader.at);
        *is_ahead = location == Location::Ahead;
        if let Location::Before(at) = location {
            (self.source, self.at) = (Source::Buffer, at);
        }
    }

    fn read_buffer(&mut self) -> Option<Event> {
        let buffer = self.buffer.lock();
        if buffer.is_closed {
            return Some(Event::Stopping);
        }
        let reader = match &mut self.source {
            Source::Replay { .. } | Source::Direct(_) => return None,
            Source::Buffer => return read_page(&buffer, &mut self.at),
            Source::Session { resync: resync @ Some(_), .. } => {
                return resync.take().map(Event::Resync);
            }
            Source::Session { reader, .. } => reader,
        };
        let Some(numbers) = buffer.sessions.read(reader, PAGE_MAX) else {
            self.at = buffer.first;
            return Some(Event::Resync(buffer.oldest()));
        };
        self.at = numbers.last()? + 1;
        let entries = numbers.into_iter().filter_map(|number| buffer.entry(number));
        let changes =
            entries.flat_map(|entry| entry.changes(|change| is_selected(self.filter, change)));
        Some(Event::Changes(changes.collect()))
    }

    /// Waits for an event from the database, or until the buffer must be read again (`None`).
    async fn wait(&mut self) -> Option<Event> {
        let replayed = match &mut self.source {
            Source::Buffer => return await_signal(&mut self.changes).await,
            Source::Session { reader, .. } => {
                poll_fn(|task| reader.poll_signal(task)).await;
                return None;
            }
            Source::Direct(reader) => return Some(reader.next().await),
            Source::Replay { reader, progress, is_ahead } => tokio::select! {
                biased;
                end = await_signal(progress), if *is_ahead => return end,
                event = reader.next() => event,
            },
        };
        let Event::Resync(_) = replayed else { return Some(replayed) };
        self.source = Source::Buffer;
        let buffer = self.buffer.lock();
        self.at = buffer.next();
        Some(Event::Resync(buffer.end.clone()))
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("at", &self.at).finish_non_exhaustive()
    }
}

/// Returns an event only if the feed is gone.
async fn await_signal(signal: &mut watch::Receiver<()>) -> Option<Event> {
    signal.changed().await.err().map(|_| Event::Stopping)
}

fn is_selected(filter: Option<SessionFilter>, change: &Change) -> bool {
    filter.is_none_or(|filter| filter.matches(change))
}

/// The next event for a reader of all entries from number `at` on.
fn read_page(buffer: &ChangeBuffer, at: &mut u64) -> Option<Event> {
    if *at < buffer.gap_at {
        *at = buffer.next();
        return Some(Event::Resync(buffer.end.clone()));
    }
    if *at < buffer.first {
        return Some(Event::Slow);
    }
    let (mut changes, mut bytes) = (Vec::new(), 0);
    for entry in (*at..).map_while(|number| buffer.entry(number)).take(PAGE_MAX) {
        *at += 1;
        bytes += entry.bytes();
        changes.extend(entry.changes(|_| true));
        if bytes >= PAGE_BYTES_MAX {
            break;
        }
    }
    (!changes.is_empty()).then_some(Event::Changes(changes))
}
