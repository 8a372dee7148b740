//! The end of grants and waits.

use super::acquire::finished;
use super::*;

impl Naive {
    /// Ends a granted or waiting ticket. The caller grants its locks to waiters.
    pub(super) fn end(&mut self, id: TicketId, ended: Ended) -> Vec<LockName> {
        let names: Vec<LockName> =
            self.ticket(id).parts.iter().map(|part| part.name.clone()).collect();
        for name in &names {
            self.end_lock(id, name, ended);
        }
        self.forget(id, ended);
        names
    }

    /// Reports the end of one lock of a ticket, and starts its delays.
    pub(super) fn end_lock(&mut self, id: TicketId, name: &LockName, ended: Ended) {
        self.end_upgrade(id, name, ended);
        self.note_if_idle_without(id, name);
        let (by, reason) = self.force.clone().map(|force| (force.by, force.reason)).unzip();
        let Some(granted) = self.ticket(id).granted else {
            return self.report_by(id, name, Action::Left, by, reason);
        };
        self.end_run(id, name, ended);
        let action = match ended {
            Ended::Expired => Action::Expired,
            Ended::SessionEnded => Action::SessionEnded,
            Ended::Broken => Action::Broken,
            _ => Action::Released,
        };
        self.report_by(id, name, action, by.clone(), reason);
        let (now, ticket) = (self.now, self.ticket(id));
        let mut opens = granted + ticket.at_least;
        if matches!(ended, Ended::Expired | Ended::SessionEnded) {
            opens = opens.max(now + ticket.lock_delay);
        }
        match ticket.attributes.opens_at.map(|date| now + date.since(self.date)) {
            Some(at) if ended == Ended::Released && at >= opens.max(self.opens(name)) => opens = at,
            _ => self.ticket_mut(id).attributes.opens_at = None,
        }
        self.add_to_history(id, name, ended, by);
        let lock =
            self.locks.iter_mut().find(|lock| lock.name == *name).expect("a held lock is known");
        if opens > now && opens > lock.opens {
            lock.opens = opens;
            lock.opening = true;
        }
    }

    pub(super) fn end_overdue_delay(&mut self, name: &LockName) -> bool {
        let (now, date) = (self.now, self.date);
        let Some(lock) = self.lock_mut(name).filter(|lock| lock.opens > now) else { return false };
        let last = lock.history.last().filter(|(_, it)| it.ended == Ended::Released);
        if last.and_then(|(_, it)| it.attributes.opens_at).is_none_or(|at| at > date) {
            return false;
        }
        (lock.opens, lock.opening) = (now, false);
        self.grant_waiters(std::slice::from_ref(name));
        true
    }

    pub(super) fn end_upgrade(&mut self, id: TicketId, name: &LockName, ended: Ended) {
        let found = self.upgrades.iter().position(|u| u.ticket == id && u.name == *name);
        if let Some(place) = found {
            let upgrade = self.upgrades.remove(place);
            let token = Some(self.ticket(id).part(name).token);
            self.settled.push((upgrade.id, format!("refused: {}", finished(ended, token))));
        }
    }

    /// Removes the ticket, and remembers its request ids and its lease.
    pub(super) fn forget(&mut self, id: TicketId, ended: Ended) {
        let place =
            self.tickets.iter().position(|ticket| ticket.id == id).expect("the session is open");
        let ticket = self.tickets.remove(place);
        let token = ticket.granted.map(|_| ticket.parts[0].token);
        for scope in &ticket.ids {
            self.end_request(scope, ended, token);
        }
        let Some(token) = token else { return };
        let held = self.now.since(ticket.granted.expect("it has a token"));
        let lease = ticket.lease.hash();
        self.ended_leases.retain(|before| before.lease != lease);
        let name = (ticket.parts.len() == 1).then(|| ticket.parts[0].name.clone());
        let (at, force) = (self.now, self.force.clone());
        let over = EndedLease { lease, ended, at, held, token, name, force: force.clone() };
        self.ended_leases.push(over);
        if let (Lifetime::Session(session), Ended::Broken | Ended::HandedOver | Ended::Expired) =
            (ticket.life, ended)
            && let Some(session) = self.sessions.iter_mut().find(|s| s.id == session)
        {
            let now = self.now;
            let parts = ticket.parts.into_iter();
            let lost = parts.map(|part| (now, part.name, part.token, force.clone()));
            session.lost.extend(lost);
        }
    }

    pub(super) fn end_and_grant_next(&mut self, id: TicketId, ended: Ended) {
        let names = self.end(id, ended);
        self.grant_waiters(&names);
    }

    pub(super) fn granted_by(&self, lease: &[u8; 32]) -> Option<TicketId> {
        let granted = |ticket: &&Ticket| ticket.granted.is_some() && ticket.lease.hash() == *lease;
        self.tickets.iter().find(granted).map(|ticket| ticket.id)
    }

    pub(super) fn ended_lease(&self, lease: &[u8; 32]) -> Option<&EndedLease> {
        self.ended_leases.iter().find(|ended| ended.lease == *lease)
    }

    pub(super) fn lost(&self, lease: &[u8; 32]) -> String {
        match self.ended_lease(lease) {
            None => "lost Unknown None 0".into(),
            Some(ended) => {
                let reason = match ended.ended {
                    Ended::Expired => "Expired",
                    Ended::SessionEnded => "SessionEnded",
                    Ended::HandedOver => "HandedOver",
                    Ended::Broken => "Broken",
                    _ => "Unknown",
                };
                let history = ended.name.iter().flat_map(|name| self.history(name));
                let same = history.filter(|past| past.token == Some(ended.token));
                let by_date = same.map(|past| self.date.since(past.at)).max().unwrap_or_default();
                let ago = self.now.since(ended.at).max(by_date).as_micros();
                let force = text::describe_operator(ended.force.as_ref());
                format!("lost {reason}{force} {:?} {ago}", Some(ended.token))
            }
        }
    }

    /// A lease of another lock is treated as unknown.
    fn lost_for_lock(&self, lease: &[u8; 32], name: Option<&LockName>) -> String {
        let of_one = self.ended_lease(lease).and_then(|ended| ended.name.as_ref());
        match of_one.zip(name).is_some_and(|(held, named)| held != named) {
            true => "lost Unknown None 0".into(),
            false => self.lost(lease),
        }
    }

    /// The granted ticket of a lease, which must hold the named lock.
    pub(super) fn held(
        &self,
        lease: &[u8; 32],
        name: Option<&LockName>,
    ) -> Result<TicketId, String> {
        let has = |id: &TicketId| {
            name.is_none_or(|name| self.ticket(*id).parts.iter().any(|part| part.name == *name))
        };
        self.granted_by(lease).filter(has).ok_or_else(|| self.lost_for_lock(lease, name))
    }

    /// Ends all tickets of a session. Returns the number of grants and of waiting requests.
    pub(super) fn end_tickets_of(
        &mut self,
        id: SessionId,
        ended: Ended,
        text: &str,
    ) -> (usize, usize) {
        let of_session =
            |ticket: &&Ticket| matches!(ticket.life, Lifetime::Session(session) if session == id);
        let mut ids: Vec<(TicketId, bool)> = self
            .tickets
            .iter()
            .filter(of_session)
            .map(|ticket| (ticket.id, ticket.granted.is_some()))
            .collect();
        ids.sort();
        for (id, _) in ids.iter().filter(|(_, granted)| !granted) {
            self.settled.push((*id, format!("refused: {text}")));
        }
        let mut names = vec![];
        for (id, _) in &ids {
            names.append(&mut self.end(*id, ended));
        }
        names.sort();
        self.grant_waiters(&names);
        let released = ids.iter().filter(|(_, granted)| *granted).count();
        (released, ids.len() - released)
    }

    pub(super) fn names_of(&self, id: TicketId) -> Vec<LockName> {
        self.ticket(id).parts.iter().map(|part| part.name.clone()).collect()
    }
}
