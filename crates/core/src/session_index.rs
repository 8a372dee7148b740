//! Finds the changes of one session in a feed. There are as many readers of sessions as clients, so a reader must not be
//! woken by the changes of others, nor read them.

use std::collections::{BTreeSet, VecDeque};

use crate::change::Change;
use crate::id::SessionId;
use crate::session_signals::{SessionReceiver, SessionSignals};

/// Where a feed keeps the changes that concern each session. `P` is a position in the feed; its default is the lowest.
#[derive(Debug, Default)]
pub struct SessionIndex<P> {
    positions: BTreeSet<(SessionId, P)>,
    /// The session of each position, the oldest first.
    order: VecDeque<SessionId>,
    readers: SessionSignals<Unread<P>>,
}

/// A reader of one session's changes. It has a signal while there is something to [read](SessionIndex::read).
pub type SessionReader<P> = SessionReceiver<Unread<P>>;

/// What a [`SessionReader`] reads next.
#[derive(Clone, Copy, Debug)]
pub enum Unread<P> {
    /// The changes from this position on.
    From(P),
    /// That changes are missing.
    Gap,
}

impl<P: Copy + Default + Ord> SessionIndex<P> {
    /// Adds a change, and wakes the readers that it concerns. Positions never fall.
    pub fn add(&mut self, position: P, change: &Change) {
        let Some(id) = change.affected_session().or(change.session_of_ended_wait()) else { return };
        if self.positions.insert((id, position)) {
            self.order.push_back(id);
            self.readers.send(id, Unread::From(position));
        }
    }

    /// Removes the changes that the feed no longer keeps.
    pub fn forget_before(&mut self, position: P) {
        while let Some(&id) = self.order.front() {
            let oldest = self.positions_from(id, P::default()).next();
            let Some(oldest) = oldest.filter(|oldest| *oldest < position) else { return };
            self.positions.remove(&(id, oldest));
            self.order.pop_front();
        }
    }

    /// Removes all changes. Each reader finds a gap.
    pub fn clear(&mut self) {
        self.positions.clear();
        self.order.clear();
        self.interrupt();
    }

    /// Wakes each reader that has nothing to read, with a gap.
    pub fn interrupt(&self) {
        self.readers.broadcast(Unread::Gap);
    }

    /// A reader of a session's changes from a position on.
    pub fn reader(&self, id: SessionId, from: P) -> SessionReader<P> {
        let mut reader = self.readers.subscribe(id);
        reader.set(self.positions_from(id, from).next().map(Unread::From));
        reader
    }

    /// The positions of a reader's next changes, at most `max`. `None`: there is a gap, and the reader continues with the
    /// oldest change that is kept.
    pub fn read(&self, reader: &mut SessionReader<P>, max: usize) -> Option<Vec<P>> {
        let id = reader.session();
        let (page, next) = match reader.take() {
            None => return Some(Vec::new()),
            Some(Unread::From(from)) if self.positions.contains(&(id, from)) => {
                let mut positions = self.positions_from(id, from);
                (Some(positions.by_ref().take(max).collect()), positions.next())
            }
            Some(_) => (None, self.positions_from(id, P::default()).next()),
        };
        reader.set(next.map(Unread::From));
        page
    }

    fn positions_from(&self, id: SessionId, from: P) -> impl Iterator<Item = P> {
        let later = self.positions.range((id, from)..);
        later.map_while(move |(session, position)| (*session == id).then_some(*position))
    }
}
