//! The feed of changes in commit order. Changes are kept for some time, for readers that resume.

mod cursor;
mod ring;
#[cfg(test)]
mod tests;

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{Change, Revision, SessionFilter, SessionReader, WallTime};
use tokio::sync::watch;

use crate::injected_bug::{InjectedBug, has_bug};
use crate::runtime::Instant;

pub use cursor::{Cursor, InvalidCursor};
use ring::{BlockPosition, ChangePosition, EVENT_CHANGES_MAX, Ring};

/// A subscriber that had caught up is disconnected when it is this many changes behind.
pub(crate) const LAG_CHANGES_MAX: u64 = 100_000;
/// The next event of a subscription.
pub type Event = tenure_core::Event<Cursor>;

/// A reader of the feed.
pub struct Subscription {
    ring: Arc<Mutex<Ring>>,
    updates: watch::Receiver<()>,
    at: Cursor,
    // Whether changes before `at` are missing and the reader has not been notified yet.
    gap: bool,
    // Whether the reader has ever caught up. From then on it can be too slow; before that it can only be too late.
    caught_up: bool,
    // Where the next change begins, so that no change is decoded twice.
    position: BlockPosition,
    // Set for a reader of one session's changes.
    session: Option<(SessionFilter, SessionReader<ChangePosition>)>,
}

impl Subscription {
    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Event {
        loop {
            // Marked as seen before the ring is read, so that a later change wakes this reader.
            self.updates.borrow_and_update();
            let event = if self.session.is_some() { self.poll_session() } else { self.poll_ring() };
            if let Some(event) = event {
                return event;
            }
            if let Some((_, reader)) = &mut self.session {
                poll_fn(|task| reader.poll_signal(task)).await;
            } else if self.updates.changed().await.is_err() {
                return Event::Stopping;
            }
        }
    }

    /// The cursor from which a new subscription continues this one.
    pub fn resume_cursor(&self) -> Cursor {
        // While the ring is locked, no change is added.
        let ring = self.ring.lock();
        match &self.session {
            Some((_, reader)) if !reader.has_signal() => ring.end(),
            _ => self.at,
        }
    }

    fn poll_session(&mut self) -> Option<Event> {
        let (filter, reader) = self.session.as_mut()?;
        if std::mem::take(&mut self.gap) {
            return Some(Event::Resync(self.at));
        }
        let ring = self.ring.lock();
        let Some(positions) = ring.sessions.read(reader, EVENT_CHANGES_MAX) else {
            self.at = ring.start();
            return Some(if ring.closed { Event::Stopping } else { Event::Resync(self.at) });
        };
        let mut changes: Vec<_> = positions.into_iter().map(|at| ring.change_at(at)).collect();
        changes.retain(|(_, change)| filter.matches(change));
        if has_bug(InjectedBug::MixesSessions) && changes.is_empty() {
            changes = ring.after(self.at.revision, &mut self.position);
            changes.retain(|(_, change)| change.session_of_ended_wait().is_some());
        }
        let Some((last, _)) = changes.last() else { return ring.closed.then_some(Event::Stopping) };
        self.at = *last;
        Some(Event::Changes(changes))
    }

    fn poll_ring(&mut self) -> Option<Event> {
        let ring = self.ring.lock();
        let end = ring.end();
        if self.gap || self.at.epoch != end.epoch {
            (self.gap, self.at) = (false, end);
            return Some(Event::Resync(end));
        }
        let behind = end.revision.saturating_sub(self.at.revision);
        if behind == 0 {
            self.caught_up = true;
            return ring.closed.then_some(Event::Stopping);
        }
        let missed = self.at.revision < ring.before_oldest();
        if self.caught_up && (missed || behind > LAG_CHANGES_MAX) {
            return Some(Event::Slow);
        }
        if missed {
            self.at = end;
            return Some(Event::Resync(end));
        }
        let changes = ring.after(self.at.revision, &mut self.position);
        self.at = changes.last().map_or(end, |(cursor, _)| *cursor);
        Some(Event::Changes(changes))
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("at", &self.at).finish_non_exhaustive()
    }
}

/// The feed of one log.
pub(crate) struct Feed {
    ring: Arc<Mutex<Ring>>,
    updates: watch::Sender<()>,
}

impl Feed {
    /// Keeps changes for a time and up to a number. `epoch_base` distinguishes the logs of different processes if the
    /// log is in memory. It is 0 for a log on disk.
    pub(crate) fn new(kept: Duration, changes_max: usize, epoch_base: u64) -> Self {
        let ring = Ring::new(kept, changes_max, epoch_base);
        Feed { ring: Arc::new(Mutex::new(ring)), updates: watch::Sender::new(()) }
    }

    /// Restarts the feed after `revision` in `epoch`. Earlier changes are dropped.
    pub(crate) fn restart(&self, epoch: u64, revision: Revision) {
        let mut ring = self.ring.lock();
        (ring.epoch, ring.last) = (epoch, revision.0);
        ring.forget_all();
        drop(ring);
        self.updates.send_replace(());
    }

    /// Adds the changes of a batch. `epoch` and `revision` are those of the state after it.
    pub(crate) fn push(&self, epoch: u64, revision: Revision, changes: &[Change], now: Instant) {
        let mut ring = self.ring.lock();
        if ring.epoch != epoch {
            ring.epoch = epoch;
            ring.forget_all();
            ring.last = revision.0;
            return;
        }
        for change in changes {
            ring.push(change, now);
        }
        ring.forget_old(now);
    }

    /// Wakes the subscribers.
    pub(crate) fn notify(&self) {
        if self.updates.receiver_count() > 0 {
            self.updates.send_replace(());
        }
    }

    /// The cursor after the last change.
    pub(crate) fn end(&self) -> Cursor {
        self.ring.lock().end()
    }

    /// The cursor before the oldest change. While no change is kept it is the current end, because [`Cursor::OLDEST`]
    /// may mean a later one when the reader resumes.
    pub(crate) fn oldest(&self) -> Cursor {
        let ring = self.ring.lock();
        let end = ring.end();
        if ring.before_oldest() == end.revision { end } else { Cursor::OLDEST }
    }

    /// The cursor before the first kept change at or after a time.
    pub(crate) fn cursor_before(&self, time: WallTime) -> Cursor {
        let ring = self.ring.lock();
        Cursor { revision: ring.before_time(time), ..ring.end() }
    }

    /// The time from which all changes are kept.
    pub(crate) fn complete_since(&self) -> WallTime {
        self.ring.lock().complete_since
    }

    /// The cursor after a change.
    pub(crate) fn cursor_at(&self, revision: Revision) -> Cursor {
        Cursor { revision: revision.0, ..self.end() }
    }

    /// Subscribes to the changes that other clients, operators or timeouts make to one session. If the cursor is too
    /// old, those that are kept follow the resync.
    pub(crate) fn subscribe_session(
        &self,
        filter: impl Into<SessionFilter>,
        after: Cursor,
    ) -> Subscription {
        let (filter, ring): (SessionFilter, _) = (filter.into(), self.ring.lock());
        let mut subscription = self.subscribe_in(&ring, Some(after));
        if after.epoch == ring.start().epoch && after < ring.start() {
            subscription.at = ring.start();
        }
        let reader = ring.sessions.reader(filter.id, (subscription.at.revision + 1, 0));
        Subscription { session: Some((filter, reader)), ..subscription }
    }

    /// Subscribes to the changes after a cursor. `None`: from now on.
    pub(crate) fn subscribe(&self, after: Option<Cursor>) -> Subscription {
        self.subscribe_in(&self.ring.lock(), after)
    }

    fn subscribe_in(&self, ring: &Ring, after: Option<Cursor>) -> Subscription {
        let (oldest, end) = (ring.start(), ring.end());
        let (at, gap) = match after {
            None => (end, false),
            Some(Cursor::OLDEST) => (oldest, false),
            Some(at) => {
                let kept = at.epoch == end.epoch
                    && (oldest.revision..=end.revision).contains(&at.revision);
                if kept { (at, false) } else { (end, true) }
            }
        };
        let (ring, updates) = (self.ring.clone(), self.updates.subscribe());
        Subscription { ring, updates, at, gap, caught_up: false, position: (0, 0), session: None }
    }

    /// Ends the feed.
    pub(crate) fn close(&self) {
        let mut ring = self.ring.lock();
        ring.closed = true;
        ring.sessions.interrupt();
        drop(ring);
        self.updates.send_replace(());
    }
}
