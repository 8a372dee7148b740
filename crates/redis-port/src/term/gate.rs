//! Admits the commands of this node while it has the right to execute them. All of it is pure.
//!
//! A node keeps its place until it or another node needs a change. So commands usually pass without a call to the storage.

use std::mem::{replace, take};

use super::roster::{Access, Place, Roster};

pub(super) struct Gate {
    place: Place,
    phase: Phase,
    /// By [`Access`].
    running: [usize; 2],
    /// By [`Access`].
    waiting: [usize; 2],
    /// How often those that waited were admitted, by [`Access`].
    openings: [u64; 2],
    /// The most that a command has needed since [`Self::close_if_needless`].
    needed: Access,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The node has no place.
    Closed,
    Queued,
    Open,
    /// The node gives up its place when the running commands have ended.
    Closing,
}

/// A command that runs or waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entrant {
    pub(super) access: Access,
    opening: u64,
}

impl Gate {
    pub(super) fn new(node: u64) -> Self {
        let place = Place { node, number: 0, access: Access::Shared };
        Gate {
            place,
            phase: Phase::Queued,
            running: [0; 2],
            waiting: [0; 2],
            openings: [0; 2],
            needed: Access::Shared,
        }
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) fn place(&self) -> Option<Place> {
        (self.phase != Phase::Closed).then_some(self.place)
    }

    pub(super) fn enter(&mut self, access: Access) -> Entrant {
        self.needed = self.needed.max(access);
        let opening = self.openings[access as usize];
        if self.phase == Phase::Open && access <= self.place.access {
            self.running[access as usize] += 1;
            return Entrant { access, opening };
        }
        self.waiting[access as usize] += 1;
        Entrant { access, opening: opening + 1 }
    }

    pub(super) fn has_admitted(&self, entrant: Entrant) -> bool {
        entrant.opening <= self.openings[entrant.access as usize]
    }

    pub(super) fn leave(&mut self, entrant: Entrant) {
        match self.has_admitted(entrant) {
            true => self.running[entrant.access as usize] -= 1,
            false => self.waiting[entrant.access as usize] -= 1,
        }
    }

    pub(super) fn is_drained(&self) -> bool {
        self.phase == Phase::Closing && self.running == [0; 2]
    }

    pub(super) fn close(&mut self) {
        if self.phase != Phase::Closed {
            self.phase = Phase::Closing;
        }
    }

    /// Gives up an exclusive place that no command uses, or has asked for since the last call.
    pub(super) fn close_if_needless(&mut self) {
        if replace(&mut self.needed, Access::Shared) < self.place.access
            && self.running[Access::Exclusive as usize] == 0
            && self.phase == Phase::Open
        {
            self.close();
        }
    }

    /// Takes the next steps. True: the gate has opened.
    pub(super) fn advance(&mut self, roster: &Roster) -> bool {
        let all = [Access::Shared, Access::Exclusive].into_iter();
        let wanted = all.clone().rfind(|access| self.waiting[*access as usize] > 0);
        let can_stay = roster.is_granted(self.place) && !roster.is_awaited(self.place);
        if self.phase == Phase::Open && (wanted.is_some() || !can_stay) {
            self.close();
        }
        if self.is_drained() {
            self.phase = Phase::Closed;
        }
        if let (Phase::Closed, Some(access)) = (self.phase, wanted) {
            self.place = Place { number: self.place.number + 1, access, ..self.place };
            self.phase = Phase::Queued;
        }
        let opens = self.phase == Phase::Queued && roster.is_granted(self.place);
        if opens {
            self.phase = Phase::Open;
            for access in all.filter(|access| *access <= self.place.access) {
                self.running[access as usize] += take(&mut self.waiting[access as usize]);
                self.openings[access as usize] += 1;
            }
        }
        opens
    }
}
