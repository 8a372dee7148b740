//! Whether clients of waiting requests are connected. In a cluster each node announces the clients that are
//! connected to it.

use std::time::Duration;

use super::Machine;
use super::state::ticket::{PASSED_OVER, Ticket};
use crate::answer::{Answer, Granted};
use crate::id::{SessionId, TicketId, Token};
use crate::limits;
use crate::text::LockName;

impl Machine {
    pub(super) fn announce_listeners(&mut self, tickets: &[TicketId], open: bool) -> Answer {
        for id in tickets {
            if open { self.listener_connected(*id) } else { self.listener_disconnected(*id) }
        }
        Answer::Done
    }

    /// Whether the grace period of a ticket is running because no connected client is known. Its grant may
    /// still be released, so it must not be delivered until a node has announced a listener.
    pub fn has_no_listener(&self, id: TicketId) -> bool {
        self.state.tickets.get(&id).is_some_and(|ticket| ticket.grace_until().is_some())
    }

    /// The grant of a ticket, for a node that did not deliver it when it was made.
    pub fn granted_to(&self, id: TicketId) -> Option<Granted> {
        let is_granted = self.state.tickets.get(&id).is_some_and(Ticket::is_granted);
        is_granted.then(|| self.granted(id))
    }

    /// A client is connected again: the grace period of its ticket or upgrade ends. An upgrade may have waited
    /// only for that.
    pub(super) fn listener_connected(&mut self, id: TicketId) {
        let upgraded = self.state.upgrades.get(&id).map(|upgrade| upgrade.name.clone());
        if self.state.tickets.contains_key(&id) {
            self.client_returned(id);
        } else if upgraded.is_some() {
            self.set_grace(id, None);
        }
        self.grant_waiters(upgraded);
    }

    /// The client of a ticket is connected again. If it was marked as absent, it may be next in the queue by
    /// now.
    pub(super) fn client_returned(&mut self, id: TicketId) {
        let was_absent = self.is_absent(id);
        self.set_grace(id, None);
        if was_absent && self.fits_all_locks(id) {
            let parts = self.ticket(id).parts.as_slice();
            let names: Vec<LockName> = parts.iter().map(|part| part.name.clone()).collect();
            self.grant_waiters(names);
        }
    }

    /// Checked before the queue is searched. If the lock is held, a thousand clients may return at once.
    fn fits_all_locks(&self, id: TicketId) -> bool {
        let mut parts = self.ticket(id).parts.as_slice().iter();
        parts.all(|part| self.fits_now(self.known_lock(&part.name), part.claim))
    }

    pub(super) fn is_absent(&self, id: TicketId) -> bool {
        self.state.tickets.get(&id).is_some_and(Ticket::is_absent)
    }

    /// The clients of these tickets are disconnected. A waiter in a session has `within` to return before
    /// others may overtake it.
    pub(super) fn mark_absent(
        &mut self,
        tickets: &[TicketId],
        within: Duration,
        gives_back: bool,
    ) -> Answer {
        let now = self.state.now;
        let is_concerned =
            |id: &&TicketId| self.is_in_session(**id) && !self.index.passed_over.contains(id);
        let concerned: Vec<TicketId> = tickets.iter().filter(is_concerned).copied().collect();
        for id in concerned {
            if !self.ticket(id).is_granted() {
                self.ticket_mut(id).cold_mut().client_knows_id = true;
                self.set_grace(id, Some(now + within));
            } else if gives_back {
                self.set_grace(id, Some(now + limits::WAITER_GRACE));
            }
        }
        Answer::Done
    }

    /// The client has been disconnected for too long. Waiters behind it may now overtake it.
    pub(super) fn pass_over(&mut self, id: TicketId) {
        self.set_grace(id, Some(PASSED_OVER));
        let parts = self.ticket(id).parts.as_slice();
        let names: Vec<LockName> = parts.iter().map(|part| part.name.clone()).collect();
        self.grant_waiters(names);
    }

    /// The grant with this token, unless it has ended or [must not be delivered](Self::has_no_listener).
    pub fn deliverable_grant(&self, name: &LockName, token: Token) -> Option<Granted> {
        let id = self.ticket_of_token(name, token).filter(|id| !self.has_no_listener(*id))?;
        self.granted_to(id)
    }

    /// The waiters of a session.
    pub fn waiters_of(&self, session: SessionId) -> Vec<TicketId> {
        let session = self.state.sessions.get(&session);
        session.into_iter().flat_map(|session| session.waiting.iter()).collect()
    }

    /// Those of them that are absent.
    pub fn absent_waiters_of(&self, session: SessionId) -> Vec<TicketId> {
        let tickets =
            self.index.disconnected.range((session, TicketId(0))..=(session, TicketId(u64::MAX)));
        tickets.map(|(_, id)| *id).filter(|id| self.is_absent(*id)).collect()
    }

    /// The session of each absent waiter.
    pub fn absent_sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        let absent = self.index.disconnected.iter().filter(|(_, id)| self.is_absent(*id));
        absent.map(|(session, _)| *session)
    }

    /// Whether a ticket belongs to a session.
    pub fn is_in_session(&self, id: TicketId) -> bool {
        self.session_of_ticket(id).is_some()
    }

    /// The session to which a ticket belongs.
    pub fn session_of_ticket(&self, id: TicketId) -> Option<SessionId> {
        self.state.tickets.get(&id)?.session()
    }

    /// Waiters in sessions whose clients know their request id, and so can retry.
    pub fn returning_waiters(&self) -> Vec<TicketId> {
        let returns = |id: &&TicketId| {
            let ticket = self.ticket(**id);
            ticket.session().is_some()
                && ticket.cold.as_ref().is_some_and(|cold| cold.client_knows_id)
        };
        self.index.waiting.iter().filter(returns).copied().collect()
    }

    /// No client is connected any more. Tickets in a session stay: they end with the session.
    fn listener_disconnected(&mut self, id: TicketId) {
        let waits_alone = match self.state.tickets.get(&id) {
            Some(ticket) => !ticket.is_granted() && ticket.session().is_none(),
            None => self.state.upgrades.contains_key(&id),
        };
        if waits_alone {
            self.set_grace(id, Some(self.state.now + limits::WAITER_GRACE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Acquire, Batch, Change, Command, Lease, LeaseRecord, Life, OpenSession, Release,
        RequestName, SessionSecret, Target, Time,
    };

    #[test]
    fn a_wait_that_begins_and_ends_in_one_batch_is_reported_to_its_session() {
        let ttl = Duration::from_secs(9);
        let (mut machine, holder) = (Machine::new(), Acquire::exclusive("a", ttl));
        let mut apply = |commands| machine.apply(&Batch::at(Time::ZERO, commands));
        let (caller, secret) =
            (holder.caller.clone(), SessionSecret::from_random(Default::default()));
        let open = OpenSession {
            caller: caller.clone(),
            ttl,
            note: None,
            request: RequestName::Unnamed,
            secret,
        };
        let answers = apply(vec![Command::OpenSession(Box::new(open))]).answers;
        let Answer::Opened(opened) = &answers[0] else { panic!("{answers:?}") };
        let lease = LeaseRecord::Plain(Lease::from_random([1; 32]));
        let waiter =
            Acquire { life: Life::Session(opened.session), wait: ttl, lease, ..holder.clone() };
        let target = Target::Lease(holder.lease.hash());
        let release =
            Release { caller, name: None, target, names: vec![], request: None, receipt: None };
        let applied = apply(vec![
            Command::Acquire(Box::new(holder)),
            Command::Acquire(Box::new(waiter)),
            Command::Release(Box::new(release)),
        ]);
        let notified: Vec<_> =
            applied.changes.iter().filter_map(Change::session_of_ended_wait).collect();
        assert_eq!(notified, [opened.session.id]);
    }
}
