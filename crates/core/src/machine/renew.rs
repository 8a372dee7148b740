//! Renewing grants and sessions, and shortening and amending grants.

use std::time::Duration;

use super::checks::{RuleResult, check_ttl, invalid, refuse};
use super::end::granted_locks;
use super::state::deadlines::Due;
use super::state::ticket::{RecallRecord, Ticket, TicketLife, Ttl};
use super::{Machine, Mode};
use crate::amend::{Amend, NewTtl, RenewByToken};
use crate::answer::{Answer, OperatorAction, Recall, Refusal, Renewed};
use crate::attributes::Attributes;
use crate::command::{Renew, Shorten, Target};
use crate::id::{LeaseRecord, SessionId, TicketId, Token, lease_key};
use crate::marks;
use crate::text::LockName;
use crate::time::Time;

impl Machine {
    pub(super) fn renew(&mut self, renew: &Renew) -> RuleResult<Answer> {
        if let Some(ttl) = renew.ttl {
            check_ttl(ttl)?;
        }
        match &renew.target {
            Target::Session(handle) => {
                self.check_session(handle)?;
                reject_ttl(renew)?;
                let (ttl, expires_in) = self.extend_session(handle.id);
                Ok(Answer::Renewed(Renewed::of_session(ttl, expires_in)))
            }
            Target::Lease(hash) => {
                let id = self.held_by_lease(hash, renew.name.as_ref())?;
                self.renew_ticket(id, renew)
            }
        }
    }

    pub(super) fn shorten(&mut self, shorten: &Shorten) -> RuleResult<Answer> {
        let Shorten { ref name, ref lease, ttl, if_expires_at, ref attributes } = *shorten;
        check_ttl(ttl)?;
        let id = self.held_by_lease(lease, Some(name))?;
        let TicketLife::Own { expires_at, .. } = self.ticket(id).life else {
            return Err(ttl_of_session());
        };
        if expires_at != if_expires_at {
            return refuse(Refusal::DeadlineChanged);
        }
        self.update_attributes(id, attributes, |stored| stored.has_no_ttl = false);
        let expires_in = self.set_ttl(id, ttl);
        Ok(self.confirm_renewal(id, ttl, expires_in))
    }

    pub(super) fn amend(&mut self, amend: &Amend) -> RuleResult<Answer> {
        if let Some(ttl) = amend.ttl.duration() {
            check_ttl(ttl)?;
        }
        let id = self.held_by_lease(&amend.lease, Some(&amend.name))?;
        let TicketLife::Own { ttl, expires_at } = self.ticket(id).life else {
            return Err(ttl_of_session());
        };
        if self.ticket(id).parts.as_slice().len() > 1 {
            return refuse(Amend::SEVERAL_LOCKS);
        }
        if self.ticket_of_lease(&amend.new_lease).is_some() {
            return Err(invalid("lease", "is already in use (random id collision)"));
        }
        if self.hands_over(id, amend) {
            self.refuse_while_paused()?;
        }
        let (ttl, expires_in) = match amend.ttl {
            NewTtl::Keep => (ttl.get(), expires_at.since(self.state.now)),
            NewTtl::AtLeast(ttl) => self.extend_grant(id, ttl),
            NewTtl::Exactly { ttl, if_expires_at } if if_expires_at == expires_at => {
                (ttl, self.set_ttl(id, ttl))
            }
            NewTtl::Exactly { .. } => return refuse(Refusal::DeadlineChanged),
        };
        let id = self.replace_lease_and_note(id, amend);
        // By the TTL, because a grant from before the format had sections has not stored it. A command
        // without attributes stores none.
        let has_no_ttl = ttl == marks::NO_TTL && !amend.attributes.is_empty();
        let attributes = Attributes { has_no_ttl, ..amend.attributes.clone() };
        self.update_attributes(id, &attributes, |stored| {
            (stored.redis_value, stored.redis_details) = (None, None);
            (stored.outcome, stored.has_no_ttl) = (None, false);
        });
        Ok(self.confirm_renewal(id, ttl, expires_in))
    }

    fn hands_over(&self, id: TicketId, amend: &Amend) -> bool {
        amend.can_hand_over && self.ticket(id).note.as_ref() != Some(&amend.note)
    }

    /// Returns the ticket that has the grant afterwards.
    fn replace_lease_and_note(&mut self, id: TicketId, amend: &Amend) -> TicketId {
        if self.hands_over(id, amend) {
            return self.hand_over_by_amend(id, amend);
        }
        self.index.leases.remove(&lease_key(&amend.lease));
        self.index.leases.insert(lease_key(&amend.new_lease), id);
        let ticket = self.ticket_mut(id);
        (ticket.lease, ticket.note) =
            (LeaseRecord::Hashed(amend.new_lease), Some(amend.note.clone()));
        id
    }

    pub(super) fn renew_by_token(&mut self, renew: &RenewByToken) -> RuleResult<Answer> {
        check_ttl(renew.ttl)?;
        let id = self.ticket_of_token(&renew.name, renew.token);
        let Some(id) = id else { return refuse(Refusal::Lost(self.lost(&[0; 32]))) };
        if self.ticket(id).session().is_some() {
            return Err(ttl_of_session());
        }
        self.update_attributes(id, &renew.attributes, |stored| stored.has_no_ttl = false);
        let (ttl, expires_in) = self.extend_grant(id, renew.ttl);
        Ok(self.confirm_renewal(id, ttl, expires_in))
    }

    /// Lets a grant end `ttl` from now, also if that is earlier. Returns the remaining time.
    fn set_ttl(&mut self, id: TicketId, ttl: Duration) -> Duration {
        self.extensions.shortenings += u64::from(self.mode == Mode::SingleRecord);
        self.move_deadline(id, ttl, |_, after_ttl| after_ttl)
    }

    /// The granted ticket of a lease. Refused as lost if there is none, or if it does not hold the lock that
    /// the client named.
    pub(super) fn held_by_lease(
        &self,
        hash: &[u8; 32],
        name: Option<&LockName>,
    ) -> RuleResult<TicketId> {
        let held = self.ticket_of_lease(hash).filter(|id| {
            let ticket = self.ticket(*id);
            ticket.is_granted() && name.is_none_or(|name| ticket.part(name).is_some())
        });
        held.ok_or_else(|| Box::new(Refusal::Lost(self.lost_for_lock(hash, name))))
    }

    fn renew_ticket(&mut self, id: TicketId, renew: &Renew) -> RuleResult<Answer> {
        let (ttl, expires_in) = match self.ticket(id).life {
            TicketLife::Session(session) => {
                reject_ttl(renew)?;
                self.extend_session(session)
            }
            TicketLife::Own { ttl, .. } => self.extend_grant(id, renew.ttl.unwrap_or(ttl.get())),
        };
        if let Some(note) = &renew.note {
            self.ticket_mut(id).note = Some(note.clone());
        }
        self.update_attributes(id, &renew.attributes, |stored| {
            stored.outcome = stored.outcome.filter(|_| renew.note.is_none());
            stored.has_no_ttl &= renew.ttl.is_none();
        });
        Ok(self.confirm_renewal(id, ttl, expires_in))
    }

    fn confirm_renewal(&mut self, id: TicketId, ttl: Duration, expires_in: Duration) -> Answer {
        // A client that renews has received the grant.
        self.set_grace(id, None);
        let (locks, recall) = (granted_locks(self.ticket(id)), self.recall_of(id));
        let first_token = self.first_token(id);
        Answer::Renewed(Renewed { locks, ttl, expires_in, recall, first_token })
    }

    pub(super) fn extend_grant(&mut self, id: TicketId, ttl: Duration) -> (Duration, Duration) {
        // Servers that share a record recognise a renewal by the changed deadline.
        let at_least =
            if self.mode == Mode::SingleRecord { Duration::from_micros(1) } else { Duration::ZERO };
        (ttl, self.move_deadline(id, ttl, |before, after_ttl| after_ttl.max(before + at_least)))
    }

    /// Gives a grant a new TTL, and the deadline that `choose` makes of the old one and the end of that TTL. Returns
    /// the remaining time.
    fn move_deadline(
        &mut self,
        id: TicketId,
        new_ttl: Duration,
        choose: impl FnOnce(Time, Time) -> Time,
    ) -> Duration {
        let now = self.state.now;
        let TicketLife::Own { ttl, expires_at } = &mut self.ticket_mut(id).life else {
            unreachable!("the caller checked that the grant has a TTL of its own")
        };
        let before = *expires_at;
        let after = choose(before, now + new_ttl);
        (*ttl, *expires_at) = (Ttl::new(new_ttl), after);
        self.index.deadlines.remove(before, Due::Grant(id));
        self.index.deadlines.add(after, Due::Grant(id));
        after.since(now)
    }

    /// Starts the TTL of a session again.
    pub(super) fn extend_session(&mut self, id: SessionId) -> (Duration, Duration) {
        let now = self.state.now;
        let session = self.state.sessions.get_mut(&id).expect("a checked session is alive");
        let before = session.expires_at;
        if self.mode == Mode::SingleRecord {
            // The session has a record of its own, which is renewed there.
            return (session.ttl, before.since(now));
        }
        session.last_seen = now;
        session.expires_at = before.max(now + session.ttl);
        let (after, ttl) = (session.expires_at, session.ttl);
        self.index.deadlines.remove(before, Due::Session(id));
        self.index.deadlines.add(after, Due::Session(id));
        (ttl, after.since(now))
    }

    /// Starts the TTL of every grant and session again. After a restore, clients may have renewed them since
    /// the backup and rely on it.
    pub(super) fn renew_all(&mut self) {
        let ttl_of_grant = |ticket: &Ticket| match ticket.life {
            TicketLife::Own { ttl, .. } if ticket.is_granted() => Some(ttl.get()),
            _ => None,
        };
        let tickets = self.state.tickets.iter();
        let grants: Vec<(TicketId, Duration)> =
            tickets.filter_map(|(id, ticket)| Some((*id, ttl_of_grant(ticket)?))).collect();
        for (id, ttl) in grants {
            self.extend_grant(id, ttl);
        }
        let sessions: Vec<SessionId> = self.state.sessions.keys().copied().collect();
        for id in sessions {
            self.extend_session(id);
        }
    }

    /// The most urgent recall of the ticket's locks.
    fn recall_of(&self, id: TicketId) -> Option<Recall> {
        let recalls = &self.ticket(id).cold.as_ref()?.recalls;
        Some(self.recall_details(recalls.iter().min_by_key(|recall| recall.until)?))
    }

    /// The recall of one of the ticket's locks.
    pub(super) fn recall_of_lock(&self, id: TicketId, name: &LockName) -> Option<Recall> {
        let recalls = &self.ticket(id).cold.as_ref()?.recalls;
        Some(self.recall_details(recalls.iter().find(|recall| recall.name == *name)?))
    }

    /// The recall of the grant with this token.
    pub fn recall_of_token(&self, name: &LockName, token: Token) -> Option<Recall> {
        self.recall_of_lock(self.ticket_of_token(name, token)?, name)
    }

    fn recall_details(&self, recall: &RecallRecord) -> Recall {
        let OperatorAction { by, reason } = recall.force.clone();
        Recall { within: recall.until.since(self.state.now), reason, by }
    }
}

fn reject_ttl(renew: &Renew) -> RuleResult<()> {
    match renew.ttl {
        Some(_) => Err(ttl_of_session()),
        None => Ok(()),
    }
}

fn ttl_of_session() -> Box<Refusal> {
    invalid("ttl", "cannot be set for a lock in a session, which has the session's TTL")
}
