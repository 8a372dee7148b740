//! A buffer of recent changes for readers, including readers that reconnect.

mod buffer;
mod direct_reader;
mod replay;
mod subscription;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{Change, SessionFilter, WallTime};
use tenure_runtime::Runtime;
use tenure_store::{Cursor, Position, Store};
use tokio::sync::watch;

use crate::context::Context;
use buffer::{ChangeBuffer, Location};
pub(crate) use direct_reader::DirectReader;
use replay::Replays;
use subscription::Source;
pub use subscription::{Event, Subscription};

/// How long a reader waits for this server to reach its cursor. A cursor from before a restore may never be reached.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(1);
/// Delay of a reader with a cursor of another history. Over some databases each server has its own, so a client behind a load
/// balancer gets a resync each time.
const FOREIGN_CURSOR_DELAY: Duration = Duration::from_millis(200);

/// The shared buffer, and the signals for its readers.
pub(crate) struct Feed {
    buffer: Arc<Mutex<ChangeBuffer>>,
    /// Signals each write with changes, to the readers of all changes.
    changes: watch::Sender<()>,
    /// Signals each write, to the readers that are ahead of the buffer.
    progress: watch::Sender<()>,
    replays: Replays,
}

impl Feed {
    /// A feed that keeps at most `kept_max` entries.
    pub(crate) fn new(kept_max: usize, store: &Arc<dyn Store>) -> Self {
        // A subscription that outlives its coordinator must not keep the connections open.
        let store = Arc::downgrade(store);
        let position_of = move |cursor: &Cursor| match store.upgrade() {
            Some(store) => store.position(cursor),
            None => Position::opaque(cursor),
        };
        Feed {
            buffer: Arc::new(Mutex::new(ChangeBuffer::new(kept_max, Box::new(position_of)))),
            changes: watch::Sender::new(()),
            progress: watch::Sender::new(()),
            replays: Replays::new(),
        }
    }

    /// Adds the changes of one write.
    pub(crate) fn push(&self, cursor: Cursor, changes: Vec<Change>, now: WallTime) {
        let has_changes = !changes.is_empty();
        self.buffer.lock().push(cursor, changes, now);
        self.progress.send_replace(());
        if has_changes {
            self.changes.send_replace(());
        }
    }

    /// Changes are missing: drops all entries and continues from `cursor`.
    pub(crate) fn restart(&self, cursor: Cursor, now: WallTime) {
        self.buffer.lock().restart(cursor, now);
        self.wake_readers();
    }

    pub(crate) fn close(&self) {
        self.buffer.lock().close();
        self.wake_readers();
    }

    pub(crate) fn end(&self) -> Cursor {
        self.buffer.lock().end.clone()
    }

    /// Where a reader of the oldest changes starts. A real cursor, because what is the oldest change when the reader returns
    /// may be a later one.
    pub(crate) fn oldest(&self) -> Cursor {
        self.buffer.lock().oldest()
    }

    /// The cursor before the first kept change at or after a time.
    pub(crate) fn cursor_before(&self, time: WallTime) -> Cursor {
        self.buffer.lock().cursor_before_time(time)
    }

    pub(crate) fn complete_since(&self) -> WallTime {
        self.buffer.lock().complete_since
    }

    pub(crate) fn keep_for(&self, span: Duration) {
        self.buffer.lock().kept_for = span;
    }

    /// Waits until the buffer has the changes before a cursor, for [`CATCH_UP_WAIT_MAX`] at most.
    pub(crate) async fn catch_up_to(&self, cursor: &Cursor, runtime: &dyn Runtime) {
        let locate = || self.buffer.lock().locate(cursor);
        match locate() {
            Location::Foreign => runtime.sleep(FOREIGN_CURSOR_DELAY).await,
            Location::Ahead => {
                let mut progress = self.progress.subscribe();
                let reached =
                    async { drop(progress.wait_for(|()| locate() != Location::Ahead).await) };
                runtime.until(runtime.now() + CATCH_UP_WAIT_MAX, reached).await;
            }
            Location::Before(_) | Location::Interleaved(_) | Location::TooOld => {}
        }
    }

    /// A reader of all changes after a cursor, if the buffer can serve it.
    pub(crate) fn subscribe(&self, after: &Cursor) -> Option<Subscription> {
        let Location::Before(at) = self.buffer.lock().locate(after) else { return None };
        Some(self.subscription(Source::Buffer, at, None))
    }

    /// A reader of one session's changes. It never reads from the database, because all clients can return at once. If the
    /// cursor is too old, the kept changes follow a resync.
    pub(crate) fn subscribe_session(&self, filter: SessionFilter, after: &Cursor) -> Subscription {
        let buffer = self.buffer.lock();
        let (at, resync) = match buffer.locate(after) {
            // A session may get an update twice.
            Location::Before(at) | Location::Interleaved(at) => (at, None),
            Location::TooOld => (buffer.first, Some(buffer.oldest())),
            Location::Ahead | Location::Foreign => (buffer.next(), Some(buffer.end.clone())),
        };
        let reader = buffer.sessions.reader(filter.id, at);
        self.subscription(Source::Session { reader, resync }, at, Some(filter))
    }

    /// A reader that gets its changes from the watches that `open` returns, until the buffer can serve it.
    pub(crate) fn replay(
        &self,
        context: &Arc<Context>,
        from: Cursor,
        open: impl Fn(Cursor) -> DirectReader + Send + 'static,
    ) -> Subscription {
        let reader = self.replays.start(context, from, open);
        let progress = self.progress.subscribe();
        self.subscription(Source::Replay { reader, progress, is_ahead: false }, 0, None)
    }

    /// A reader for a coordinator that adds no changes to the buffer.
    pub(crate) fn subscribe_directly(
        &self,
        context: &Arc<Context>,
        mut watch: DirectReader,
        filter: Option<SessionFilter>,
    ) -> Subscription {
        let reader = DirectReader::in_task(context, watch.at.clone(), |events| async move {
            watch.forward(&events).await
        });
        self.subscription(Source::Direct(reader), 0, filter)
    }

    fn subscription(&self, source: Source, at: u64, filter: Option<SessionFilter>) -> Subscription {
        Subscription {
            buffer: self.buffer.clone(),
            changes: self.changes.subscribe(),
            source,
            at,
            filter,
        }
    }

    fn wake_readers(&self) {
        self.progress.send_replace(());
        self.changes.send_replace(());
    }
}
