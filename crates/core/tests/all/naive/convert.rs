//! Conversions and hand-overs.

use super::acquire::{check_ttl, scope};
use super::text::describe_release;
use super::*;

impl Naive {
    pub(super) fn convert(&mut self, convert: &Convert) -> ModelAnswer {
        if convert.wait > limits::WAIT_MAX {
            return Err("invalid wait".into());
        }
        let id = self.held(&convert.lease, Some(&convert.name))?;
        if self.lock(&convert.name).and_then(|lock| lock.permits).is_some() {
            return Err("invalid mode".into());
        }
        self.ticket_mut(id).grace_until = None;
        let has = self.ticket(id).part(&convert.name).claim;
        let token = self.ticket(id).part(&convert.name).token;
        match (has, convert.to) {
            (_, Claim::Shared) if convert.if_token.is_some_and(|it| it != token) => {
                Ok(self.describe_grant(id))
            }
            (_, Claim::Permits { .. }) => Err("invalid mode".into()),
            (Claim::Exclusive, Claim::Shared) => {
                self.downgrade(id, &convert.name);
                Ok(self.describe_grant(id))
            }
            (Claim::Shared, Claim::Exclusive) => self.upgrade(id, convert),
            (Claim::Shared, Claim::Shared) => {
                self.end_upgrade(id, &convert.name, Ended::Cancelled);
                self.grant_waiters(std::slice::from_ref(&convert.name));
                Ok(self.describe_grant(id))
            }
            _ => Ok(self.describe_grant(id)),
        }
    }

    fn downgrade(&mut self, id: TicketId, name: &LockName) {
        self.set(id, name, Claim::Shared, None);
        self.ticket_mut(id).upgraded.retain(|(upgraded, _)| upgraded != name);
        self.grant_waiters(std::slice::from_ref(name));
    }

    /// `None` if this is not the id of an upgrade of a grant that exists.
    pub(super) fn cancel_upgrade(&mut self, text: &RequestId) -> Option<String> {
        let upgrade = TicketId(text.as_str().split(['.', '-']).nth(2)?.parse().ok()?);
        let has_it = |it: &&Ticket| {
            let secret = RequestKey::of(&[b"upgrade", &it.lease.hash(), &upgrade.0.to_le_bytes()]);
            text.as_str() == format!("srv-{}.{}-{}", it.id.0, upgrade.0, secret.letters())
        };
        let Ticket { id, depth, upgraded, .. } = self.tickets.iter().find(has_it)?.clone();
        if self.upgrades.iter().any(|waiting| waiting.id == upgrade) {
            self.abandon(upgrade);
        } else if let Some((name, _)) = upgraded.iter().find(|(_, by)| *by == upgrade && depth == 1)
        {
            self.downgrade(id, name);
        }
        Some(describe_release(false, true, depth, self.held_for(id), &[]))
    }

    fn set(&mut self, id: TicketId, name: &LockName, claim: Claim, token: Option<Token>) {
        let parts = &mut self.ticket_mut(id).parts;
        let part =
            parts.iter_mut().find(|part| part.name == *name).expect("the ticket holds the lock");
        part.claim = claim;
        part.token = token.unwrap_or(part.token);
        self.report(id, name, Action::Converted);
    }

    pub(super) fn can_be_exclusive(&self, name: &LockName) -> bool {
        self.holders(name).len() == 1 && self.opens(name) <= self.now
    }

    fn become_exclusive(&mut self, id: TicketId, name: &LockName) {
        let token = self.next_token();
        self.set(id, name, Claim::Exclusive, Some(token));
    }

    fn upgrade(&mut self, id: TicketId, convert: &Convert) -> ModelAnswer {
        let name = &convert.name;
        if let Some(upgrade) = self.upgrades.iter_mut().find(|upgrade| upgrade.name == *name) {
            if upgrade.ticket != id {
                return Err("deadlock".into());
            }
            upgrade.grace_until = None;
            let pending = upgrade.id;
            self.grant_waiters(std::slice::from_ref(name));
            return Ok(match self.upgrade_at(name) {
                Some(_) => self.describe_upgrade(pending),
                None => self.describe_grant(id),
            });
        }
        if self.can_be_exclusive(name) {
            self.become_exclusive(id, name);
            return Ok(self.describe_grant(id));
        }
        if convert.wait.is_zero() {
            return Err(format!("held {}", self.others(id, name)));
        }

        let want = Want { name: name.clone(), claim: Claim::Exclusive };
        if self.closes_cycle(&self.owners_from(Some(id)), &[want], Some(id)) {
            return Err("deadlock".into());
        }
        let upgrade_id = self.next_ticket();
        self.upgrades.push(Upgrade {
            id: upgrade_id,
            ticket: id,
            name: name.clone(),
            arrived: self.now,
            wait_until: self.now + convert.wait,
            grace_until: None,
        });
        self.report(id, name, Action::Queued);
        Ok(self.describe_upgrade(upgrade_id))
    }

    fn describe_upgrade(&self, id: TicketId) -> String {
        let upgrade = self.upgrades.iter().find(|upgrade| upgrade.id == id).expect("it waits");
        let length = self.queue_length(&upgrade.name);
        let waited = self.now.since(upgrade.arrived).as_micros();
        let left = upgrade.wait_until.since(self.now).as_micros();
        format!("queued {} 1 of {length} waited {waited} left {left}", id.0)
    }

    /// The holders that block an upgrade, as text.
    pub(super) fn others(&self, id: TicketId, name: &LockName) -> String {
        let mut others = self.shown_holders(name);
        others.retain(|holder| holder.token != self.ticket(id).part(name).token);
        let opens = self.opens(name).since(self.now);
        text::describe_blockers(&others, std::slice::from_ref(name), self.queue_length(name), opens)
    }

    pub(super) fn grant_upgrade(&mut self, name: &LockName) {
        if !self.can_be_exclusive(name) {
            return;
        }
        let can_be_granted =
            |upgrade: &Upgrade| upgrade.name == *name && upgrade.grace_until.is_none();
        let Some(place) = self.upgrades.iter().position(can_be_granted) else { return };
        let upgrade = self.upgrades.remove(place);
        self.become_exclusive(upgrade.ticket, name);
        self.ticket_mut(upgrade.ticket).upgraded.push((name.clone(), upgrade.id));
        let text = self.describe_grant(upgrade.ticket);
        self.settled.push((upgrade.id, text));
    }

    pub(super) fn hand_over(&mut self, hand_over: &HandOver) -> ModelAnswer {
        let session = match &hand_over.life {
            Some(Life::Session(handle)) => {
                self.check_session(handle)?;
                Some(handle.id)
            }
            Some(Life::Own(ttl)) => {
                check_ttl(*ttl)?;
                None
            }
            None => None,
        };
        let body = format!("hand over {:?}", hand_over.lease);
        let mut named = None;
        if let RequestName::Client(text) = &hand_over.request {
            if text.as_str().starts_with("srv-") {
                return Err("request id reused".into());
            }
            let names = hand_over.name.iter().cloned().collect();
            let scope = scope(&hand_over.caller.key, session, names, text);
            if let Some(id) = self.ticket_of_retry(&scope, &body)? {
                self.client_returned(id);
                return Ok(self.describe_ticket(id, Some(text)));
            }
            named = Some((text.clone(), scope));
        }
        let old = self.held(&hand_over.lease, hand_over.name.as_ref())?;
        if self.ticket(old).key != hand_over.caller.key {
            self.check_quota(&hand_over.caller, self.ticket(old).parts.len(), true)?;
        }
        self.check_unused(hand_over.new_lease.hash())?;
        let id = self.move_grant(old, hand_over);
        if let Some((text, scope)) = named {
            self.use_number(&scope);
            let successor = self.ticket_mut(id);
            (successor.text, successor.ids) = (Some(text), vec![scope.clone()]);
            self.remember(scope, Some(body), State::Lifetime(id));
        }
        Ok(self.describe_grant(id))
    }

    fn move_grant(&mut self, old: TicketId, hand_over: &HandOver) -> TicketId {
        let now = self.now;
        let mut successor = self.ticket(old).clone();
        successor.life = match (hand_over.life, successor.life) {
            (Some(Life::Session(handle)), _) => Lifetime::Session(handle.id),
            (Some(Life::Own(ttl)), _) | (None, Lifetime::Own { ttl, .. }) => {
                Lifetime::Own { ttl, until: now + ttl }
            }
            (None, life) => life,
        };
        successor.key = hand_over.caller.key.clone();
        successor.lease = hand_over.new_lease;
        successor.owner = match hand_over.life {
            Some(Life::Session(_)) => OwnerName::Session,
            _ => OwnerName::Fresh,
        };
        self.replace_holder(old, successor)
    }

    pub(super) fn replace_holder(&mut self, old: TicketId, mut successor: Ticket) -> TicketId {
        successor.id = self.next_ticket();
        (successor.attributes, successor.parent) = (Attributes::default(), None);
        successor.upgraded = vec![];
        successor.depth = 1;
        successor.ids = vec![];
        successor.text = None;
        successor.grace_until = None;
        let names: Vec<LockName> = successor.parts.iter().map(|part| part.name.clone()).collect();
        let by = Some(successor.key.clone());
        for name in &names {
            self.end_upgrade(old, name, Ended::HandedOver);
            self.end_run(old, name, Ended::HandedOver);
            self.add_to_history(old, name, Ended::HandedOver, by.clone());
        }
        for name in &names {
            self.report_by(old, name, Action::HandedOver, by.clone(), None);
        }
        for part in &mut successor.parts {
            part.token = self.next_token();
        }
        self.forget(old, Ended::HandedOver);
        let id = successor.id;
        self.tickets.push(successor);
        self.report_each(id, Action::Granted);
        self.grant_waiters(&names);
        id
    }
}
