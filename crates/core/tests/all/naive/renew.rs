//! The commands that change the deadline of a grant.

use super::acquire::check_ttl;
use super::*;

impl Naive {
    pub(super) fn renew(&mut self, renew: &Renew) -> ModelAnswer {
        renew.ttl.map(check_ttl).transpose()?;
        let id = match &renew.target {
            Target::Session(handle) => {
                self.check_session(handle)?;
                if renew.ttl.is_some() {
                    return Err("invalid ttl".into());
                }
                return Ok(format!("renewed [] {} None", self.extend_session(handle.id)));
            }
            Target::Lease(lease) => self.held(lease, renew.name.as_ref())?,
        };
        match (self.ticket(id).session(), renew.ttl) {
            (Some(session), None) => drop(self.extend_session(session)),
            (_, Some(ttl)) => self.change_ttl(id, NewTtl::AtLeast(ttl))?,
            (None, None) => self.extend(id),
        }
        if renew.note.is_some() {
            let ticket = self.ticket_mut(id);
            (ticket.note, ticket.attributes.outcome) = (renew.note.clone(), None);
        }
        Ok(self.confirm(id, &renew.attributes))
    }

    pub(super) fn shorten(&mut self, shorten: &Shorten) -> ModelAnswer {
        let Shorten { ttl, if_expires_at, .. } = *shorten;
        check_ttl(ttl)?;
        let id = self.held(&shorten.lease, Some(&shorten.name))?;
        self.change_ttl(id, NewTtl::Exactly { ttl, if_expires_at })?;
        Ok(self.confirm(id, &shorten.attributes))
    }

    pub(super) fn renew_by_token(&mut self, renew: &RenewByToken) -> ModelAnswer {
        check_ttl(renew.ttl)?;
        let id = self.holders_with(&renew.name, Some(renew.token)).pop();
        let id = id.ok_or("lost Unknown None 0")?;
        self.change_ttl(id, NewTtl::AtLeast(renew.ttl))?;
        Ok(self.confirm(id, &renew.attributes))
    }

    pub(super) fn amend(&mut self, amend: &Amend) -> ModelAnswer {
        amend.ttl.duration().map(check_ttl).transpose()?;
        let mut id = self.held(&amend.lease, Some(&amend.name))?;
        if self.ticket(id).session().is_some() {
            return Err("invalid ttl".into());
        }
        if self.ticket(id).parts.len() > 1 {
            return Err("invalid value".into());
        }
        self.check_unused(amend.new_lease)?;
        self.change_ttl(id, amend.ttl)?;
        let has_no_ttl = self.ttl(id) == limits::TTL_MAX;
        let (lease, note) = (LeaseRecord::Hashed(amend.new_lease), Some(amend.note.clone()));
        let amended = Ticket { lease, note, ..self.ticket(id).clone() };
        if amend.can_hand_over && amended.note != self.ticket(id).note {
            let (owner, arrived, granted) = (OwnerName::Fresh, self.now, Some(self.now));
            id = self.replace_holder(id, Ticket { owner, arrived, granted, ..amended });
        } else {
            *self.ticket_mut(id) = amended;
        }
        let ticket = self.ticket_mut(id);
        ticket.attributes =
            Attributes { outcome: None, ..attributes::without_redis(&ticket.attributes) };
        Ok(self.confirm(id, &Attributes { has_no_ttl, ..amend.attributes.clone() }))
    }

    pub(super) fn raise_epoch(&mut self, epoch: u64) -> ModelAnswer {
        if !(self.epoch + 1..=limits::EPOCH_MAX).contains(&epoch) {
            return Err("invalid epoch".into());
        }
        let first = epoch << limits::TOKEN_BITS;
        (self.epoch, self.tokens, self.revision) = (epoch, self.tokens.max(first), first);
        let granted = self.tickets.iter().filter(|ticket| ticket.granted.is_some());
        for id in Vec::from_iter(granted.map(|ticket| ticket.id)) {
            self.extend(id);
        }
        for id in Vec::from_iter(self.sessions.iter().map(|session| session.id)) {
            self.extend_session(id);
        }
        Ok("done".into())
    }

    fn change_ttl(&mut self, id: TicketId, new: NewTtl) -> Result<(), String> {
        let (now, ticket) = (self.now, self.ticket_mut(id));
        let Lifetime::Own { ttl, until } = &mut ticket.life else {
            return Err("invalid ttl".into());
        };
        (*ttl, *until) = match new {
            NewTtl::Keep => return Ok(()),
            NewTtl::AtLeast(ttl) => (ttl, (now + ttl).max(*until)),
            NewTtl::Exactly { ttl, if_expires_at } if if_expires_at == *until => (ttl, now + ttl),
            NewTtl::Exactly { .. } => return Err("deadline changed".into()),
        };
        ticket.attributes.has_no_ttl = false;
        Ok(())
    }

    /// Starts the TTL again, if the grant has one of its own.
    fn extend(&mut self, id: TicketId) {
        let now = self.now;
        if let Lifetime::Own { ttl, until } = &mut self.ticket_mut(id).life {
            *until = (now + *ttl).max(*until);
        }
    }

    fn confirm(&mut self, id: TicketId, given: &Attributes) -> String {
        let ticket = self.ticket_mut(id);
        ticket.grace_until = None;
        attributes::add(&mut ticket.attributes, given);
        let (parts, recall) = (text::parts(&ticket.parts), self.recall_of(id, None));
        let (ttl, left) = (self.ttl(id).as_micros(), self.until(id).since(self.now).as_micros());
        format!("renewed {parts} {ttl} {left} {recall:?}")
    }
}
