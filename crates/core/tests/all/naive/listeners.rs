//! Whether the clients of waiting requests are connected.

use super::*;

impl Naive {
    pub(super) fn detach(&mut self, detach: Detach) -> String {
        let id = detach.ticket;
        let at = self.now + limits::WAITER_GRACE;
        let upgrade = self.upgrades.iter_mut().find(|upgrade| upgrade.id == id);
        let ticket = self.tickets.iter_mut().find(|ticket| ticket.id == id);
        match (upgrade, ticket) {
            (None, None) => {}
            _ if !detach.returning => self.abandon(id),
            (Some(upgrade), _) => upgrade.grace_until = Some(at),
            (None, Some(ticket)) => {
                if matches!(ticket.life, Lifetime::Own { .. }) {
                    ticket.grace_until = Some(at);
                }
            }
        }
        "done".into()
    }

    pub(super) fn listen(&mut self, tickets: &[TicketId], open: bool) -> String {
        let grace_until = (!open).then(|| self.now + limits::WAITER_GRACE);
        for id in tickets {
            if let Some(upgrade) = self.upgrades.iter_mut().find(|upgrade| upgrade.id == *id) {
                upgrade.grace_until = grace_until;
                let name = upgrade.name.clone();
                self.grant_waiters(&[name]);
            }
            let Some(ticket) = self.tickets.iter_mut().find(|ticket| ticket.id == *id) else {
                continue;
            };
            let granted = ticket.granted.is_some();
            if open {
                self.client_returned(*id);
            } else if !granted && matches!(ticket.life, Lifetime::Own { .. }) {
                ticket.grace_until = grace_until;
            }
        }
        "done".into()
    }

    /// The client is connected again. Its ticket may be next in the queue by now.
    pub(super) fn client_returned(&mut self, id: TicketId) {
        let was_absent = self.is_absent(id);
        let ticket = self.ticket_mut(id);
        (ticket.grace_until, ticket.passed_over) = (None, false);
        if was_absent {
            let names = self.names_of(id);
            self.grant_waiters(&names);
        }
    }

    pub(super) fn mark_absent(
        &mut self,
        tickets: &[TicketId],
        within: Duration,
        gives_back: bool,
    ) -> String {
        let now = self.now;
        for id in tickets {
            let Some(ticket) = self.tickets.iter_mut().find(|ticket| ticket.id == *id) else {
                continue;
            };
            if matches!(ticket.life, Lifetime::Own { .. }) || ticket.passed_over {
                continue;
            }
            if ticket.granted.is_none() {
                ticket.client_knows_id = true;
                ticket.grace_until = Some(now + within);
            } else if gives_back {
                ticket.grace_until = Some(now + limits::WAITER_GRACE);
            }
        }
        "done".into()
    }

    pub(super) fn begin_term(&mut self) -> String {
        let at = self.now + limits::WAITER_GRACE;
        for ticket in self.tickets.iter_mut().filter(|ticket| ticket.granted.is_none()) {
            if matches!(ticket.life, Lifetime::Own { .. }) || !ticket.client_knows_id {
                ticket.grace_until = Some(at);
            }
        }
        for upgrade in &mut self.upgrades {
            upgrade.grace_until = Some(at);
        }
        "done".into()
    }
}
