//! All deadlines in order.

use std::collections::BTreeSet;

use super::packed_map::PackedMap;
use crate::id::{SessionId, TicketId};
use crate::text::{KeyName, LockName};
use crate::time::Time;

/// Deadlines in the order in which they take effect. At the same time, sessions, grants and delays end before
/// waits do. So a waiter whose wait ends when the lock becomes free still gets it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deadlines {
    numbered: PackedMap<(Time, PackedDue), ()>,
    /// Stored apart from the others, so that those take less memory.
    named: BTreeSet<(Time, NamedDeadline)>,
}

/// A deadline of a session or ticket. At the same time, they take effect in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Session(SessionId),
    Grant(TicketId),
    /// The grace period without a listener ends.
    Grace(TicketId),
    Wait(TicketId),
}

/// A [`Due`] in one word, because every grant has one. The upper two bits are the kind, and ids never reach
/// them, so the words sort like the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PackedDue(u64);

impl PackedDue {
    const KIND_SHIFT: u32 = 62;

    fn new(due: Due) -> Self {
        let (kind, number) = match due {
            Due::Session(id) => (0, id.0),
            Due::Grant(id) => (1, id.0),
            Due::Grace(id) => (2, id.0),
            Due::Wait(id) => (3, id.0),
        };
        assert!(number >> Self::KIND_SHIFT == 0, "ids are counted from 1 and stay below 2^62");
        PackedDue((kind << Self::KIND_SHIFT) | number)
    }

    fn due(self) -> Due {
        let number = self.0 & ((1 << Self::KIND_SHIFT) - 1);
        match self.0 >> Self::KIND_SHIFT {
            0 => Due::Session(SessionId(number)),
            1 => Due::Grant(TicketId(number)),
            2 => Due::Grace(TicketId(number)),
            _ => Due::Wait(TicketId(number)),
        }
    }
}

/// A deadline of something that has a name instead of a number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NamedDeadline {
    /// The delay of a lock ends, so that it can be granted again.
    LockOpens(LockName),
    /// An API key expires.
    KeyExpires(KeyName),
}

impl Deadlines {
    pub(crate) fn add(&mut self, at: Time, due: Due) {
        self.numbered.insert((at, PackedDue::new(due)), ());
    }

    pub(crate) fn remove(&mut self, at: Time, due: Due) {
        self.numbered.remove(&(at, PackedDue::new(due)));
    }

    pub(crate) fn add_named(&mut self, at: Time, due: NamedDeadline) {
        self.named.insert((at, due));
    }

    pub(crate) fn remove_named(&mut self, at: Time, due: NamedDeadline) {
        self.named.remove(&(at, due));
    }

    pub(crate) fn next(&self) -> Option<Time> {
        let numbered = self.numbered.first().map(|((at, _), ())| *at);
        let named = self.named.first().map(|(at, _)| *at);
        numbered.into_iter().chain(named).min()
    }

    pub(crate) fn pop_numbered(&mut self, now: Time) -> Option<Due> {
        let (&(at, packed), ()) = self.numbered.first()?;
        let due = packed.due();
        let is_wait = matches!(due, Due::Wait(_));
        let named_first =
            self.named.first().is_some_and(|(named, _)| *named < at || (*named == at && is_wait));
        if at > now || named_first {
            return None;
        }
        self.numbered.remove(&(at, packed));
        Some(due)
    }

    pub(crate) fn pop_named(&mut self, now: Time) -> Option<NamedDeadline> {
        let (at, _) = self.named.first()?;
        if *at > now {
            return None;
        }
        self.named.pop_first().map(|(_, due)| due)
    }
}
