//! The rules of a record whose database may have lost writes: it may lack holders and renewals.

use std::time::Duration;

use super::Machine;
use super::checks::{RuleResult, refuse};
use super::state::deadlines::Due;
use crate::answer::{HeldBy, Refusal};
use crate::command::Acquire;

/// How much later a deadline that may not take effect is looked at again.
const POSTPONEMENT: Duration = Duration::from_secs(2);

impl Machine {
    /// Until the next [`Machine::save`], no client gets a grant, and nothing ends because its client seems to be gone. A request
    /// waits in the queue if it may, and is otherwise refused as held.
    pub fn pause_grants(&mut self) {
        self.loaded.is_paused = true;
    }

    /// Whether [`Machine::pause_grants`] applies.
    pub fn is_paused(&self) -> bool {
        self.loaded.is_paused
    }

    /// For a command that would return a grant without the queue.
    pub(super) fn refuse_while_paused(&self) -> RuleResult<()> {
        if self.is_paused() { refuse(Refusal::Held(HeldBy::default())) } else { Ok(()) }
    }

    /// A job would skip its run. A repeated request may find a grant whose end was lost.
    pub(super) fn refuse_paused_request(&self, request: &Acquire) -> RuleResult<()> {
        let is_granted = |id| self.ticket(id).is_granted();
        let may_queue = || {
            self.start_of(request).is_none()
                && !self.ticket_of_request(request).is_some_and(is_granted)
        };
        if self.is_paused() && !may_queue() { self.refuse_while_paused() } else { Ok(()) }
    }

    /// Moves the end of a grant or of a grace period, whose renewal may have been lost. False: the deadline takes effect.
    pub(super) fn postpone_while_paused(&mut self, due: Due) -> bool {
        let later = self.state.now + POSTPONEMENT;
        match due {
            Due::Grant(id) if self.is_paused() => self.set_expiry(id, later),
            Due::Grace(id) if self.is_paused() => self.set_grace(id, Some(later)),
            _ => return false,
        }
        true
    }
}
