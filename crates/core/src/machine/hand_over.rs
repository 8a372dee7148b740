//! Handing a grant over to another process.

use super::checks::{RuleResult, check_ttl, invalid};
use super::state::requests::RequestIdentity;
use super::state::ticket::{ColdTicket, MaybeTime, OwnerName, Ticket, TicketLife, Ttl};
use super::{Attribution, Machine};
use crate::amend::Amend;
use crate::answer::{Answer, Ended};
use crate::change::Action;
use crate::command::{HandOver, Life};
use crate::id::{LeaseRecord, TicketId};
use crate::text::LockName;

impl Machine {
    /// Moves the grant to the calling process, with a new lease and new tokens. The lock is never free in
    /// between.
    pub(super) fn hand_over(&mut self, hand_over: &HandOver) -> RuleResult<Answer> {
        self.refuse_while_paused()?;
        match &hand_over.life {
            Some(Life::Session(handle)) => self.check_session(handle)?,
            Some(Life::Own(ttl)) => check_ttl(*ttl)?,
            None => {}
        }
        let identity = match self.find_hand_over(hand_over)? {
            Ok(answer) => return Ok(answer),
            Err(identity) => identity,
        };
        let old = self.held_by_lease(&hand_over.lease, hand_over.name.as_ref())?;
        let held = self.ticket(old);
        if held.key != hand_over.caller.key {
            self.check_quota(&hand_over.caller, held.parts.as_slice().len() as u32, true)?;
        }
        if self.ticket_of_lease(&hand_over.new_lease.hash()).is_some() {
            return Err(invalid("lease", "is already in use (random id collision)"));
        }
        let new = self.move_grant(old, self.successor(old, hand_over, &identity));
        self.remember_request(identity, new);
        Ok(Answer::Granted(Box::new(self.granted(new))))
    }

    /// Moves a grant to the holder that an amendment names. Its deadline stays.
    pub(super) fn hand_over_by_amend(&mut self, old: TicketId, amend: &Amend) -> TicketId {
        let successor = Ticket {
            lease: LeaseRecord::Hashed(amend.new_lease),
            note: Some(amend.note.clone()),
            arrived_at: self.state.now,
            granted_at: MaybeTime::at(self.state.now),
            ..self.ticket(old).for_new_holder(&RequestIdentity::Unnamed)
        };
        self.move_grant(old, successor)
    }

    fn move_grant(&mut self, old: TicketId, successor: Ticket) -> TicketId {
        let (new, key) = (self.next_ticket(), successor.key.clone());
        let names: Vec<LockName> =
            successor.parts.as_slice().iter().map(|part| part.name.clone()).collect();
        let attribution = Attribution { by: Some(&key), reason: None };
        for name in &names {
            self.end_upgrade(old, name, Ended::HandedOver, attribution);
            self.end_run(old, name, Ended::HandedOver, attribution);
            let past = self.past_grant(old, name, Ended::HandedOver, attribution);
            self.add_to_history(old, name, past);
        }
        self.state.tickets.insert(new, successor);
        for name in &names {
            self.replace_token(new, name);
        }
        for name in &names {
            self.record_change(old, name, Action::HandedOver, attribution);
        }
        // Removed directly and not through `end`, so the lock was never free.
        self.remove_ticket(old, Ended::HandedOver, attribution);
        self.index_ticket(new);
        for name in &names {
            self.record_change(new, name, Action::Granted, Attribution::default());
        }
        // An upgrade of the old holder has ended, so waiters behind it may be next.
        self.grant_waiters(names);
        new
    }

    /// The ticket of the new holder.
    fn successor(&self, old: TicketId, hand_over: &HandOver, identity: &RequestIdentity) -> Ticket {
        let now = self.state.now;
        let mut successor = self.ticket(old).for_new_holder(identity);
        successor.life = match hand_over.life {
            None => successor.life,
            Some(Life::Session(handle)) => TicketLife::Session(handle.id),
            Some(Life::Own(ttl)) => TicketLife::Own { ttl: Ttl::new(ttl), expires_at: now + ttl },
        };
        if let (None, TicketLife::Own { ttl, expires_at }) = (&hand_over.life, &mut successor.life)
        {
            *expires_at = now + ttl.get();
        }
        if let Some(Life::Session(_)) = hand_over.life {
            successor.owner = OwnerName::Session;
        }
        Ticket { key: hand_over.caller.key.clone(), lease: hand_over.new_lease, ..successor }
    }
}

impl Ticket {
    fn for_new_holder(&self, identity: &RequestIdentity) -> Ticket {
        // With the same owner, the old holder could re-enter this grant.
        let mut successor = Ticket { owner: OwnerName::Fresh, depth: 1, ..self.clone() };
        if successor.cold.is_some() || identity.text().is_some() {
            // Delays and recalls belong to the lock. Everything else belonged to the old holder.
            let ColdTicket { lock_delay, at_least, recalls, .. } =
                successor.cold.take().map(|cold| *cold).unwrap_or_default();
            let cold = ColdTicket { lock_delay, at_least, recalls, ..ColdTicket::of(identity) };
            successor.cold = Some(Box::new(cold));
        }
        successor
    }
}
