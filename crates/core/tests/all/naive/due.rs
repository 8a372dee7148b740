//! Everything that ends by time.

use super::acquire::wants_of;
use super::*;

/// In the order in which they take effect at the same time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Session(SessionId),
    Grant(TicketId),
    Leave(TicketId),
    Opens(LockName),
    Key(KeyName),
    Wait(TicketId),
}

impl Naive {
    pub(super) fn process_deadlines(&mut self) {
        while let Some((at, due)) = self.all_due().into_iter().min() {
            if at > self.now {
                return;
            }
            self.end_due(due);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let ticks = self.unused_secret_ends.iter().map(|(_, at)| *at).chain([self.periods_end]);
        self.all_due().into_iter().map(|(at, _)| at).chain(ticks.filter(|at| *at > self.now)).min()
    }

    fn all_due(&self) -> Vec<(Time, Due)> {
        let mut due: Vec<(Time, Due)> =
            self.sessions.iter().map(|session| (session.until, Due::Session(session.id))).collect();
        for ticket in &self.tickets {
            if let (Some(_), Lifetime::Own { until, .. }) = (ticket.granted, ticket.life) {
                due.push((until, Due::Grant(ticket.id)));
            }
            if ticket.granted.is_none() {
                due.push((ticket.wait_until, Due::Wait(ticket.id)));
            }
            due.extend(ticket.grace_until.map(|at| (at, Due::Leave(ticket.id))));
        }
        for upgrade in &self.upgrades {
            due.push((upgrade.wait_until, Due::Wait(upgrade.id)));
            due.extend(upgrade.grace_until.map(|at| (at, Due::Leave(upgrade.id))));
        }
        due.extend(
            self.keys.iter().filter_map(|key| Some((key.deadlines().min()?, Due::Key(key.name())))),
        );
        let opening = self.locks.iter().filter(|lock| lock.opening);
        due.extend(opening.map(|lock| (lock.opens, Due::Opens(lock.name.clone()))));
        due
    }

    fn end_due(&mut self, due: Due) {
        match due {
            Due::Session(id) => {
                self.close(id, SessionEnd::Expired);
            }
            Due::Grant(id) => self.end_and_grant_next(id, Ended::Expired),
            Due::Leave(id) if self.upgrades.iter().all(|u| u.id != id) && self.is_absent(id) => {
                let ticket = self.ticket_mut(id);
                (ticket.grace_until, ticket.passed_over) = (None, true);
                let names = self.names_of(id);
                self.grant_waiters(&names);
            }
            Due::Leave(id) => self.abandon(id),
            Due::Key(name) => self.expire_key(&name),
            Due::Wait(id) => self.time_out(id),
            Due::Opens(name) => {
                let lock = self.locks.iter_mut().find(|lock| lock.name == name);
                lock.expect("it opens").opening = false;
                self.grant_waiters(&[name]);
            }
        }
    }

    fn time_out(&mut self, id: TicketId) {
        if let Some(place) = self.upgrades.iter().position(|upgrade| upgrade.id == id) {
            let upgrade = self.upgrades.remove(place);
            let others = self.others(upgrade.ticket, &upgrade.name);
            let waited = self.now.since(upgrade.arrived).as_micros();
            self.settled.push((id, format!("refused: timed out {waited} {others}")));
            return self.grant_waiters(&[upgrade.name]);
        }
        let blocked = self.blocked(&wants_of(self.ticket(id)), Some(id), 1);
        let waited = self.now.since(self.ticket(id).arrived).as_micros();
        self.settled.push((id, format!("refused: timed out {waited} {blocked}")));
        self.end_and_grant_next(id, Ended::TimedOut);
    }
}
