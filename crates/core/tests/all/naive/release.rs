//! Releases and cancels.

use super::acquire::finished;
use super::text::describe_release;
use super::*;

impl Naive {
    pub(super) fn release(&mut self, release: &Release) -> ModelAnswer {
        let lease = match &release.target {
            Target::Session(handle) => {
                self.check_session(handle)?;
                return Ok(self.release_session(handle.id));
            }
            Target::Lease(lease) => *lease,
        };
        let key = release.caller.key.clone();
        let scope = release.request.as_ref().map(|id| Scope::Release(key, lease, id.to_string()));
        if let Some(State::Over(_, token, _)) =
            scope.as_ref().and_then(|scope| self.seen(scope)).map(|seen| seen.state)
        {
            return Ok(self.released_again(&lease, token.is_some()));
        }
        let Some(id) = self.granted_by(&lease) else {
            let of_one = self.ended_lease(&lease).and_then(|ended| ended.name.as_ref());
            if of_one.zip(release.name.as_ref()).is_some_and(|(held, named)| held != named) {
                return Err("lost Unknown None 0".into());
            }
            return match self.held_before_release(&lease) {
                Some(held) => Ok(describe_release(true, false, 0, held, &[])),
                None => Err(self.lost(&lease)),
            };
        };
        let ticket = self.ticket(id).clone();
        let names: Vec<LockName> = release.names.iter().chain(&release.name).cloned().collect();
        if names.iter().any(|name| ticket.parts.iter().all(|part| part.name != *name)) {
            return Err("lost Unknown None 0".into());
        }
        self.ticket_mut(id).grace_until = None;
        self.receipts.extend(release.receipt.map(|receipt| (receipt, self.now)));
        Ok(self.release_ticket(&ticket, release, scope))
    }

    pub(super) fn has_receipt(&self, receipt: Receipt) -> bool {
        let second = |time: Time| time.as_micros() / 1_000_000;
        self.receipts.iter().any(|(it, at)| *it == receipt && second(self.now) - second(*at) <= 30)
    }

    fn release_ticket(
        &mut self,
        ticket: &Ticket,
        release: &Release,
        scope: Option<Scope>,
    ) -> String {
        let named = |part: &&Part| release.names.contains(&part.name);
        let mut given: Vec<Part> = ticket.parts.iter().filter(named).cloned().collect();
        let part = !given.is_empty() && given.len() < ticket.parts.len();
        let held = self.now.since(ticket.granted.expect("it is granted"));
        if let Some(scope) = scope.filter(|_| ticket.depth > 1 || part) {
            let token = part.then(|| ticket.parts[0].token);
            self.remember(scope, None, State::Over(Ended::Released, token, self.now));
        }
        if ticket.depth > 1 {
            self.release_level(ticket.id);
            return describe_release(false, false, ticket.depth - 1, held, &[]);
        }
        if part {
            given.sort_by(|a, b| a.name.cmp(&b.name));
            let names: Vec<LockName> = given.iter().map(|part| part.name.clone()).collect();
            for name in &names {
                self.end_lock(ticket.id, name, Ended::Released);
            }
            let rest = self.ticket_mut(ticket.id);
            rest.parts.retain(|part| !names.contains(&part.name));
            rest.recalls.retain(|(name, ..)| !names.contains(name));
            rest.upgraded.retain(|(name, _)| !names.contains(name));
            self.grant_waiters(&names);
            let locks: Vec<Part> = ticket.parts.iter().filter(named).cloned().collect();
            return describe_release(true, false, 0, held, &locks);
        }
        self.finish_released_run(ticket.id, &ticket.parts[0].name);
        self.end_and_grant_next(ticket.id, Ended::Released);
        describe_release(true, false, 0, held, &ticket.parts)
    }

    /// Releases one level. If there are more ids than levels, the latest id has ended.
    fn release_level(&mut self, id: TicketId) {
        let ticket = self.ticket_mut(id);
        ticket.depth -= 1;
        let token = ticket.parts[0].token;
        if ticket.ids.len() > ticket.depth as usize {
            let over = ticket.ids.pop().expect("there are more ids than levels");
            self.end_request(&over, Ended::Released, Some(token));
        }
    }

    fn held_before_release(&self, lease: &[u8; 32]) -> Option<Duration> {
        let ended = self.ended_lease(lease)?;
        matches!(ended.ended, Ended::Released | Ended::Cancelled).then_some(ended.held)
    }

    fn released_again(&self, lease: &[u8; 32], gave_locks: bool) -> String {
        let before = self.held_before_release(lease);
        let released = before.is_some() || gave_locks;
        let depth = self.tickets.iter().find(|t| t.lease.hash() == *lease).map_or(0, |t| t.depth);
        describe_release(
            released,
            false,
            if released { 0 } else { depth },
            before.unwrap_or_default(),
            &[],
        )
    }

    fn release_session(&mut self, id: SessionId) -> String {
        let (released, cancelled) =
            self.end_tickets_of(id, Ended::Released, &finished(Ended::Cancelled, None));
        describe_release(released > 0, cancelled > 0, 0, Duration::ZERO, &[])
    }

    pub(super) fn cancel(&mut self, cancel: &Cancel) -> ModelAnswer {
        if let Some(handle) = &cancel.session {
            self.check_session(handle)?;
        }
        if let Some(id) = self.ticket_of_generated_id(&cancel.request) {
            return Ok(self.cancel_request(id, &Scope::Made));
        }
        if let Some(answer) = self.cancel_upgrade(&cancel.request) {
            return Ok(answer);
        }
        let session = cancel.session.map(|handle| handle.id);
        let scope = super::acquire::scope(
            &cancel.caller.key,
            session,
            cancel.names.clone(),
            &cancel.request,
        );
        if cancel.names.is_empty() && !matches!(scope, Scope::Numbered(..)) {
            return Err("invalid name".into());
        }
        match self.seen(&scope).map(|seen| seen.state) {
            Some(State::Lifetime(id)) => Ok(self.cancel_request(id, &scope)),
            Some(State::Over(ended, token, _)) => match ended {
                Ended::Released | Ended::Cancelled | Ended::TimedOut => {
                    Ok(describe_release(token.is_some(), true, 0, Duration::ZERO, &[]))
                }
                _ => Err(finished(ended, token)),
            },
            Some(State::Opened(_)) => Err("request id reused".into()),
            None => {
                match &scope {
                    Scope::Numbered(..) => self.use_number(&scope),
                    _ => self.remember(scope, None, State::Over(Ended::Cancelled, None, self.now)),
                }
                Ok(describe_release(false, true, 0, Duration::ZERO, &[]))
            }
        }
    }

    fn cancel_request(&mut self, id: TicketId, scope: &Scope) -> String {
        let ticket = self.ticket(id).clone();
        let held = ticket.granted.map_or(Duration::ZERO, |at| self.now.since(at));
        if ticket.depth > 1 {
            let ticket = self.ticket_mut(id);
            ticket.depth -= 1;
            if let Some(place) = ticket.ids.iter().rposition(|id| id == scope) {
                ticket.ids.remove(place);
            }
            let depth = ticket.depth;
            self.end_request(scope, Ended::Cancelled, None);
            return describe_release(false, true, depth, held, &[]);
        }
        self.abandon(id);
        let locks = if ticket.granted.is_some() { ticket.parts } else { vec![] };
        describe_release(ticket.granted.is_some(), true, 0, held, &locks)
    }

    /// Ends a waiting request, a grant or an upgrade.
    pub(super) fn abandon(&mut self, id: TicketId) {
        if let Some(upgrade) = self.upgrades.iter().find(|upgrade| upgrade.id == id) {
            let (ticket, name) = (upgrade.ticket, upgrade.name.clone());
            self.end_upgrade(ticket, &name, Ended::Cancelled);
            return self.grant_waiters(&[name]);
        }
        if self.ticket(id).depth > 1 {
            self.ticket_mut(id).grace_until = None;
            let first = self.ticket(id).ids[0].clone();
            self.cancel_request(id, &first);
            return;
        }
        if self.ticket(id).granted.is_none() {
            let text = format!("refused: {}", finished(Ended::Cancelled, None));
            self.settled.push((id, text));
        }
        self.end_and_grant_next(id, Ended::Cancelled);
    }
}
