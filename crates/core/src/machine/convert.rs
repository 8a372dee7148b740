//! Changing the mode of a held lock.

use super::checks::{RuleResult, check_at_most, invalid, refuse};
use super::state::deadlines::Due;
use super::state::lock::Kind;
use super::state::requests::GENERATED_ID_PREFIX;
use super::state::ticket::Upgrade;
use super::{Attribution, Machine, Mode};
use crate::answer::{Answer, Ended, HeldBy, Queued, Refusal, Released};
use crate::attributes::Attributes;
use crate::change::{Action, Settled};
use crate::claim::Claim;
use crate::command::Convert;
use crate::id::{RequestKey, TicketId, Token};
use crate::limits;
use crate::stored::format::FormatVersion;
use crate::text::{LockName, RequestId};

impl Machine {
    pub(super) fn convert(&mut self, convert: &Convert) -> RuleResult<Answer> {
        check_at_most("wait", convert.wait, limits::WAIT_MAX)?;
        let id = self.held_by_lease(&convert.lease, Some(&convert.name))?;
        if self.lock_mut(&convert.name).kind != Kind::Plain {
            return Err(invalid(
                "mode",
                "cannot be changed for a semaphore, which is neither shared nor exclusive",
            ));
        }
        // A client that knows the lease has received the grant.
        self.set_grace(id, None);
        self.restart_record_ttl(id);
        let part = self.ticket(id).part(&convert.name).expect("the ticket holds the lock");
        let is_current = convert.if_token.is_none_or(|token| token == part.token);
        match (part.claim, convert.to) {
            (_, Claim::Permits { .. }) => Err(invalid("mode", "must be shared or exclusive")),
            (Claim::Exclusive, Claim::Shared) if is_current => {
                self.downgrade(id, &convert.name);
                Ok(Answer::Granted(Box::new(self.granted(id))))
            }
            (Claim::Shared, Claim::Exclusive) => self.upgrade(id, convert),
            (Claim::Shared, Claim::Shared) if is_current => {
                // This also cancels a waiting upgrade, for a client that did not receive its result.
                self.end_upgrade(id, &convert.name, Ended::Cancelled, Attribution::default());
                self.grant_waiters([convert.name.clone()]);
                Ok(Answer::Granted(Box::new(self.granted(id))))
            }
            _ => Ok(Answer::Granted(Box::new(self.granted(id)))),
        }
    }

    /// Takes effect at once and keeps the token, because the client still holds the lock.
    fn downgrade(&mut self, id: TicketId, name: &LockName) {
        self.set_claim(id, name, Claim::Shared);
        if let Some(cold) = &mut self.ticket_mut(id).cold {
            cold.upgraded.retain(|(upgraded, _)| upgraded != name);
        }
        self.record_change(id, name, Action::Converted, Attribution::default());
        self.grant_waiters([name.clone()]);
    }

    fn set_claim(&mut self, id: TicketId, name: &LockName, claim: Claim) {
        let parts = self.ticket_mut(id).parts.as_mut_slice();
        let part =
            parts.iter_mut().find(|part| part.name == *name).expect("the ticket holds the lock");
        let before = std::mem::replace(&mut part.claim, claim);
        self.lock_mut(name).change_claim(before, claim);
    }

    /// The upgrade waits ahead of the queue until the other holders have released. Two upgrades would wait for
    /// each other, so the second is refused.
    fn upgrade(&mut self, id: TicketId, convert: &Convert) -> RuleResult<Answer> {
        let name = &convert.name;
        let now = self.state.now;
        let lock = self.lock_mut(name);
        if let Some(pending) = lock.upgrade() {
            let first = self.state.upgrades[&pending].ticket;
            if first != id {
                return refuse(Refusal::Deadlock(self.cycle_of_upgrades(first, id, name)));
            }
            self.listener_connected(pending);
            return Ok(match self.state.upgrades.contains_key(&pending) {
                true => Answer::Queued(self.upgrade_queued(pending)),
                false => Answer::Granted(Box::new(self.granted(id))),
            });
        }
        if lock.can_be_exclusive(now) && !self.is_paused() {
            self.keep_first_token(id, convert);
            self.become_exclusive(id, name);
            return Ok(Answer::Granted(Box::new(self.granted(id))));
        }
        if convert.wait.is_zero() {
            return refuse(Refusal::Held(self.held_by_others(id, name)));
        }
        if let Some(cycle) = self.cycle_of_upgrade(id, name) {
            return refuse(Refusal::Deadlock(cycle));
        }
        self.keep_first_token(id, convert);
        Ok(Answer::Queued(self.start_upgrade(id, convert)))
    }

    fn keep_first_token(&mut self, id: TicketId, convert: &Convert) {
        if convert.attributes.keeps_first_token && self.first_token(id).is_none() {
            let first_token = self.ticket(id).parts.as_slice().iter().map(|it| it.token).min();
            self.update_attributes(id, &Attributes { first_token, ..Default::default() }, |_| {});
        }
    }

    /// See [`Attributes::first_token`]. If the format version cannot store it, any lower token may have been the first.
    pub(super) fn first_token(&self, id: TicketId) -> Option<Token> {
        if self.format < FormatVersion::SECTIONS {
            return Some(Token::default());
        }
        self.stored_attributes(id)?.first_token
    }

    fn start_upgrade(&mut self, id: TicketId, convert: &Convert) -> Queued {
        let upgrade_id = self.next_ticket();
        let now = self.state.now;
        let wait_until = now + convert.wait;
        let upgrade = Upgrade {
            ticket: id,
            name: convert.name.clone(),
            arrived_at: now,
            wait_until,
            grace_until: None,
        };
        self.state.upgrades.insert(upgrade_id, upgrade);
        let lock = self.lock_mut(&convert.name);
        let first = lock.queue_length() == 0;
        lock.set_upgrade(Some(upgrade_id));
        if first {
            self.index.waited_locks.insert(convert.name.clone());
        }
        self.index_upgrade(upgrade_id);
        self.record_change(id, &convert.name, Action::Queued, Attribution::default());
        self.upgrade_queued(upgrade_id)
    }

    pub(super) fn index_upgrade(&mut self, upgrade_id: TicketId) {
        let upgrade = &self.state.upgrades[&upgrade_id];
        if let Some(owner) = self.ticket(upgrade.ticket).persistent_owner() {
            self.index.owners.entry(owner).or_default().waiting.insert(upgrade_id);
        }
        self.index.deadlines.add(upgrade.wait_until, Due::Wait(upgrade_id));
        if let Some(at) = upgrade.grace_until {
            self.index.deadlines.add(at, Due::Grace(upgrade_id));
        }
    }

    pub(super) fn upgrade_queued(&self, upgrade_id: TicketId) -> Queued {
        let upgrade = &self.state.upgrades[&upgrade_id];
        let now = self.state.now;
        Queued {
            ticket: upgrade_id,
            request: self.upgrade_request(upgrade.ticket, upgrade_id),
            position: 1,
            queue_length: self.known_lock(&upgrade.name).queue_length(),
            waited: now.since(upgrade.arrived_at),
            wait_left: upgrade.wait_until.since(now),
        }
    }

    /// Grants an upgrade before the queue, once the other holders have released.
    pub(super) fn grant_upgrade(&mut self, name: &LockName) {
        let Some(lock) = self.state.locks.get(name) else { return };
        let can_be = lock.can_be_exclusive(self.state.now) && !self.is_paused();
        let Some(upgrade_id) = lock.upgrade().filter(|_| can_be) else { return };
        let Upgrade { ticket: id, grace_until, .. } = self.state.upgrades[&upgrade_id];
        // Without a listener, an exclusive grant would keep others out although its holder does not know of
        // it. In a single record the grace period is always running, and the backend extends it while a client
        // waits.
        if grace_until.is_some() && self.mode == Mode::Complete {
            return;
        }
        self.remove_upgrade(upgrade_id);
        self.become_exclusive(id, name);
        self.ticket_mut(id).cold_mut().upgraded.push((name.clone(), upgrade_id));
        let outcome = Settled::Granted(Box::new(self.granted(id)));
        self.settle(upgrade_id, outcome);
    }

    /// The request id of a waiting upgrade. It differs from the id of the grant, so that cancelling it keeps
    /// the shared grant. It contains the number of the grant, by which it is found after the wait, and a hash
    /// of the lease, which only the holder can know.
    fn upgrade_request(&self, id: TicketId, upgrade_id: TicketId) -> RequestId {
        let lease = self.ticket(id).lease.hash();
        let secret = RequestKey::of(&[b"upgrade", &lease, &upgrade_id.0.to_le_bytes()]);
        RequestId::generated(format_args!(
            "{GENERATED_ID_PREFIX}{}.{}-{}",
            id.0,
            upgrade_id.0,
            secret.letters()
        ))
    }

    /// The grant and the upgrade of a generated request id.
    pub(super) fn upgrade_of_generated_id(&self, text: &RequestId) -> Option<(TicketId, TicketId)> {
        let (grant, upgrade) =
            text.as_str().strip_prefix(GENERATED_ID_PREFIX)?.split_once('-')?.0.split_once('.')?;
        let (id, upgrade_id) = (TicketId(grant.parse().ok()?), TicketId(upgrade.parse().ok()?));
        let lives = self.state.tickets.contains_key(&id);
        (lives && self.upgrade_request(id, upgrade_id) == *text).then_some((id, upgrade_id))
    }

    /// Cancels an upgrade: a waiting one ends, a granted one becomes shared again. The grant stays.
    pub(super) fn cancel_upgrade(&mut self, id: TicketId, upgrade_id: TicketId) -> Released {
        let upgraded = self.ticket(id).cold.as_ref().map(|cold| cold.upgraded.as_slice());
        let done = upgraded.unwrap_or_default().iter().find(|(_, by)| *by == upgrade_id);
        if let Some((name, _)) = done.cloned() {
            // After a re-entrant acquire the lock stays exclusive, because that client was promised an
            // exclusive lock.
            if self.ticket(id).depth == 1 {
                self.downgrade(id, &name);
            }
        } else if self.state.upgrades.contains_key(&upgrade_id) {
            self.abandon(upgrade_id);
        }
        let ticket = self.ticket(id);
        Released {
            released: false,
            cancelled: true,
            depth: ticket.depth,
            held_for: ticket.held_for(self.state.now),
            locks: vec![],
        }
    }

    /// An exclusive grant gets a new token.
    fn become_exclusive(&mut self, id: TicketId, name: &LockName) {
        self.set_claim(id, name, Claim::Exclusive);
        self.replace_token(id, name);
        self.record_change(id, name, Action::Converted, Attribution::default());
    }

    /// Replaces the token of one lock of a ticket, and makes the ticket its holder.
    pub(super) fn replace_token(&mut self, id: TicketId, name: &LockName) {
        let token = self.next_token();
        let parts = self.ticket_mut(id).parts.as_mut_slice();
        let part =
            parts.iter_mut().find(|part| part.name == *name).expect("the ticket holds the lock");
        let (before, claim) = (std::mem::replace(&mut part.token, token), part.claim);
        let lock = self.lock_mut(name);
        lock.remove_holder(before, claim);
        lock.add_holder(token, id, claim);
    }

    /// Removes a waiting upgrade from the state and the indexes. The grant stays.
    pub(super) fn remove_upgrade(&mut self, upgrade_id: TicketId) {
        let upgrade = self
            .state
            .upgrades
            .remove(&upgrade_id)
            .expect("the caller checked that the upgrade waits");
        if let Some(owner) = self.ticket(upgrade.ticket).persistent_owner()
            && let Some(owned) = self.index.owners.get_mut(&owner)
        {
            owned.waiting.remove(upgrade_id);
        }
        self.index.deadlines.remove(upgrade.wait_until, Due::Wait(upgrade_id));
        if let Some(at) = upgrade.grace_until {
            self.index.deadlines.remove(at, Due::Grace(upgrade_id));
        }
        let lock = self.lock_mut(&upgrade.name);
        lock.set_upgrade(None);
        if lock.queue_length() == 0 {
            self.index.waited_locks.remove(&upgrade.name);
        }
    }

    /// Ends the upgrade that waits for this lock, if it belongs to this ticket.
    pub(super) fn end_upgrade(
        &mut self,
        id: TicketId,
        name: &LockName,
        ended: Ended,
        attribution: Attribution<'_>,
    ) {
        let pending = self.state.locks.get(name).and_then(|lock| lock.upgrade());
        if let Some(upgrade_id) = pending.filter(|at| self.state.upgrades[at].ticket == id) {
            self.refuse_upgrade(upgrade_id, ended, attribution);
        }
    }

    pub(super) fn refuse_upgrade(
        &mut self,
        upgrade_id: TicketId,
        ended: Ended,
        attribution: Attribution<'_>,
    ) {
        let upgrade = &self.state.upgrades[&upgrade_id];
        let token = self.ticket(upgrade.ticket).part(&upgrade.name).map(|part| part.token);
        self.remove_upgrade(upgrade_id);
        let finished =
            Refusal::RequestFinished { ended, token, force: attribution.operator_action() };
        self.settle(upgrade_id, Settled::Refused(Box::new(finished)));
    }

    /// The other holders, for which an upgrade waits.
    pub(super) fn held_by_others(&self, id: TicketId, name: &LockName) -> HeldBy {
        let own = self.ticket(id).part(name).map(|part| part.token);
        let mut held = self.held_by(name);
        held.holders.retain(|holder| Some(holder.token) != own);
        held
    }

    /// The upgrades of a ticket that are waiting.
    pub(super) fn upgrades_of(&self, id: TicketId) -> Vec<TicketId> {
        let locks = self
            .ticket(id)
            .parts
            .as_slice()
            .iter()
            .filter_map(|part| self.state.locks.get(&part.name));
        let upgrades = locks.filter_map(|lock| lock.upgrade());
        upgrades.filter(|upgrade_id| self.state.upgrades[upgrade_id].ticket == id).collect()
    }
}
