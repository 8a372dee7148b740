//! Whether waiting would close a cycle of owners.

use super::acquire::wants_of;
use super::*;

impl Naive {
    /// Whether waiting for these locks would mean, directly or through others, to wait for a grant of one of the owners.
    pub(super) fn closes_cycle(
        &self,
        owners: &[OwnerId],
        wants: &[Want],
        own: Option<TicketId>,
    ) -> bool {
        let mut reached: Vec<TicketId> = vec![];
        let mut work: Vec<(Option<TicketId>, Vec<Want>, Option<TicketId>)> =
            vec![(None, wants.to_vec(), own)];
        while let Some((waiter, wants, own)) = work.pop() {
            for want in &wants {
                for blocker in self.waits_for(want, waiter, own) {
                    let waits = match blocker {
                        Blocker::Holder(other) if owners.contains(&other) => return true,
                        Blocker::Holder(other) => self.waits_of(&other),
                        Blocker::Ahead(id) => vec![id],
                    };
                    for id in
                        waits.into_iter().filter(|id| !reached.contains(id)).collect::<Vec<_>>()
                    {
                        reached.push(id);
                        work.push(self.wait(id));
                    }
                }
            }
        }
        false
    }

    /// What a request waits for at one lock: holders that leave too little room, and all earlier waiters.
    fn waits_for(
        &self,
        want: &Want,
        waiter: Option<TicketId>,
        own: Option<TicketId>,
    ) -> Vec<Blocker> {
        let in_the_way =
            |claim: &Claim| weight(*claim) + weight(want.claim) > self.capacity(&want.name);
        let holders = self.holders(&want.name);
        let holders = holders.iter().filter(|(_, id, claim)| Some(*id) != own && in_the_way(claim));
        let mut blockers: Vec<Blocker> =
            holders.map(|(_, id, _)| Blocker::Holder(self.owner_of(self.ticket(*id)))).collect();
        if own.is_none() {
            blockers.extend(self.upgrade_at(&want.name).map(|upgrade| Blocker::Ahead(upgrade.id)));
            let ahead = self.queue(&want.name);
            let ahead = ahead.iter().filter(|(id, _)| waiter.is_none_or(|waiter| *id < waiter));
            blockers.extend(ahead.map(|(id, _)| Blocker::Ahead(*id)));
        }
        blockers
    }

    /// All tickets and upgrades for which an owner waits, and the waiting requests under its grants.
    fn waits_of(&self, owner: &OwnerId) -> Vec<TicketId> {
        let waiting = self.tickets.iter().filter(|ticket| ticket.granted.is_none());
        let tickets = waiting.filter(|ticket| self.owners_from(Some(ticket.id)).contains(owner));
        let upgrades =
            self.upgrades.iter().filter(|u| self.owner_of(self.ticket(u.ticket)) == *owner);
        tickets.map(|ticket| ticket.id).chain(upgrades.map(|upgrade| upgrade.id)).collect()
    }

    /// The owner of a ticket, and those of the grants under which it was requested.
    pub(super) fn owners_from(&self, id: Option<TicketId>) -> Vec<OwnerId> {
        match self.tickets.iter().find(|ticket| Some(ticket.id) == id) {
            Some(ticket) => [vec![self.owner_of(ticket)], self.owners_from(ticket.parent)].concat(),
            None => vec![],
        }
    }

    fn wait(&self, id: TicketId) -> (Option<TicketId>, Vec<Want>, Option<TicketId>) {
        if let Some(upgrade) = self.upgrades.iter().find(|upgrade| upgrade.id == id) {
            let want = Want { name: upgrade.name.clone(), claim: Claim::Exclusive };
            return (Some(id), vec![want], Some(upgrade.ticket));
        }
        (Some(id), wants_of(self.ticket(id)), None)
    }
}

enum Blocker {
    Holder(OwnerId),
    Ahead(TicketId),
}
