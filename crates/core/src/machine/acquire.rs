//! Acquiring locks: the request is granted, waits in the queue, or is refused.

use std::borrow::Cow;

use super::checks::{RuleResult, check_at_most, check_ttl, invalid, limit, refuse};
use super::state::lock::Kind;
use super::state::requests::{RequestIdentity, generated_key};
use super::state::ticket::{
    ColdTicket, MaybeTime, OwnerKey, OwnerName, Part, Parts, Ticket, TicketLife, Ttl,
};
use super::state::ticket_set::TicketSet;
use super::{Attribution, Machine, Mode};
use crate::answer::{Answer, Granted, Refusal};
use crate::attributes::Attributes;
use crate::caller::Caller;
use crate::change::Action;
use crate::claim::Claim;
use crate::command::{Acquire, Life, RequestName, Want};
use crate::id::{Permits, SessionHandle, TicketId, Weight, lease_key};
use crate::limits;
use crate::text::{KeyName, LockName};
use crate::time::Time;

impl Machine {
    pub(super) fn acquire(&mut self, request: &Acquire) -> RuleResult<Answer> {
        let parent = self.parent_of(request);
        let earlier_changes = self.applied.changes.len();
        let answer = self.grant_or_enqueue(request, parent)?;
        if let Some(parent) = parent {
            self.nest(&answer, parent, earlier_changes);
        }
        if let Some(lease) = request.attributes.outer_lease {
            self.nest_in_record(&answer, lease);
        }
        Ok(answer)
    }

    /// `parent` is the grant of another session that waits for this request.
    fn grant_or_enqueue(
        &mut self,
        request: &Acquire,
        parent: Option<TicketId>,
    ) -> RuleResult<Answer> {
        check_shape(request)?;
        if let Life::Session(handle) = &request.life {
            self.check_session(handle)?;
        }
        self.refuse_paused_request(request)?;
        let identity = match self.find_request(request)? {
            Ok(answer) if request.start.is_some() => return self.repeat_start(answer),
            Ok(answer) => return Ok(answer),
            Err(identity) => identity,
        };
        let adapted = self.adapt_to_resized(request);
        let (original, request) = (request, adapted.as_ref());
        let owner = owner_name(request);
        let place = self.place_of(request);
        if let Some(start) = &request.start
            && place.is_some_and(|id| self.ticket(id).is_granted())
        {
            return self.start_job(request, owner, identity, start);
        }
        if let Some(id) = self.reentrant_grant(request, &owner)? {
            self.refuse_while_paused()?;
            return self.reenter(id, request, identity);
        }
        self.check_kinds(&request.wants)?;
        let wants: Vec<(&LockName, Claim)> =
            request.wants.iter().map(|want| (&want.name, want.claim)).collect();
        let free = wants.iter().all(|(name, claim)| self.is_available(name, *claim, None));
        if !free && wants.iter().any(|(name, _)| self.end_overdue_delay(name)) {
            return self.grant_or_enqueue(original, parent);
        }
        // A start that has a place adds no waiter.
        self.check_bounds(request, free || place.is_some())?;
        if let Some(start) = self.start_of(request) {
            return self.start_job(request, owner, identity, &start);
        }
        if free {
            let granted = self.grant_new(request, owner, identity, &request.attributes);
            return Ok(Answer::Granted(Box::new(granted)));
        }
        if request.wait.is_zero() {
            return refuse(Refusal::Held(self.blocked_by(&wants, None)));
        }
        if let Some(cycle) = self.cycle_of(request, &owner, parent) {
            return refuse(Refusal::Deadlock(cycle));
        }
        Ok(self.enqueue_new(request, owner, identity))
    }

    /// A semaphore that was resized to one permit takes an exclusive claim as one permit, because clients
    /// write one permit of one as an exclusive claim.
    fn adapt_to_resized<'a>(&self, request: &'a Acquire) -> Cow<'a, Acquire> {
        let has_one_permit = |want: &Want| {
            let lock = self.state.locks.get(&want.name);
            lock.and_then(|lock| lock.resized()) == Some(Permits::ONE)
        };
        let mut adapted = Cow::Borrowed(request);
        for (index, want) in request.wants.iter().enumerate() {
            if want.claim == Claim::Exclusive && has_one_permit(want) {
                adapted.to_mut().wants[index].claim =
                    Claim::Permits { permits: Permits::ONE, weight: Weight::ONE };
            }
        }
        adapted
    }

    pub(super) fn grant_new(
        &mut self,
        request: &Acquire,
        owner: OwnerName,
        identity: RequestIdentity,
        attributes: &Attributes,
    ) -> Granted {
        let id = self.create_ticket(request, owner, identity, None);
        self.store_attributes(id, attributes);
        self.grant(id);
        self.granted(id)
    }

    fn enqueue_new(
        &mut self,
        request: &Acquire,
        owner: OwnerName,
        identity: RequestIdentity,
    ) -> Answer {
        let until = self.state.now + request.wait;
        let id = self.create_ticket(request, owner, identity, Some(until));
        self.store_attributes(id, &request.attributes);
        for want in &request.wants {
            let lock = self.lock_mut(&want.name);
            let first = lock.queue_length() == 0;
            lock.enqueue(id);
            if first {
                self.index.waited_locks.insert(want.name.clone());
            }
        }
        self.index_ticket(id);
        for want in &request.wants {
            self.record_change(id, &want.name, Action::Queued, Attribution::default());
        }
        Answer::Queued(self.queued(id))
    }

    /// Creates the ticket and its locks. The caller adds the ticket to the indexes.
    fn create_ticket(
        &mut self,
        request: &Acquire,
        owner: OwnerName,
        identity: RequestIdentity,
        wait_until: Option<Time>,
    ) -> TicketId {
        let id = self.next_ticket();
        for want in &request.wants {
            self.make_busy(want);
        }
        let ticket = Ticket {
            parts: parts(&request.wants),
            key: self.shared_key_name(&request.caller.key),
            owner,
            life: match request.life {
                Life::Session(handle) => TicketLife::Session(handle.id),
                Life::Own(ttl) => TicketLife::Own { ttl: Ttl::new(ttl), expires_at: Time::ZERO },
            },
            note: request.note.clone(),
            lease: request.lease,
            arrived_at: self.state.now,
            granted_at: MaybeTime::NONE,
            depth: 0,
            cold: cold_part(request, &identity, wait_until),
        };
        self.state.tickets.insert(id, ticket);
        self.remember_request(identity, id);
        id
    }

    /// The stored copy of an API key's name. Each command brings a copy of its own, which would take more
    /// memory.
    fn shared_key_name(&self, key: &KeyName) -> KeyName {
        self.index.usage.get_key_value(key).map_or(key, |(known, _)| known).clone()
    }

    /// Creates the lock if it is unknown, and marks it as not idle. An unused lock takes the kind and size of
    /// its next request.
    pub(super) fn make_busy(&mut self, want: &Want) {
        let lock = self.state.locks.get_or_default(&want.name);
        if lock.is_idle() {
            lock.kind = want.claim.kind();
        }
        if lock.idle_since().is_some() {
            lock.mark_busy();
            self.index.idle_locks -= 1;
        }
    }

    /// The ticket with which this owner already holds one of the locks, if it may re-enter. Otherwise that is
    /// a refusal.
    fn reentrant_grant(
        &self,
        request: &Acquire,
        owner: &OwnerName,
    ) -> RuleResult<Option<TicketId>> {
        let Some(owner) = owner_key_of(request, owner) else { return Ok(None) };
        let Some(owned) = self.index.owners.get(&owner) else { return Ok(None) };
        for want in &request.wants {
            let Some(id) = self.ticket_of_owner(&owner, &owned.held, want) else { continue };
            let part = self.ticket(id).part(&want.name).expect("the ticket holds the lock");
            let covers = part.claim == want.claim
                || (part.claim, want.claim) == (Claim::Exclusive, Claim::Shared);
            let same_locks = self.ticket(id).parts.as_slice().len() == request.wants.len();
            if request.reentrant && covers && same_locks && request.wants.len() == 1 {
                return Ok(Some(id));
            }
            return refuse(Refusal::AlreadyHeld { token: part.token });
        }
        Ok(None)
    }

    /// The owner's ticket that holds this lock. Searches the owner's grants or the lock's holders, whichever
    /// are fewer. That decides which of two such tickets is found, so stored logs depend on it.
    fn ticket_of_owner(&self, owner: &OwnerKey, held: &TicketSet, want: &Want) -> Option<TicketId> {
        let lock = self.state.locks.get(&want.name)?;
        if held.len() <= lock.holder_count() {
            return held.iter().find(|id| self.ticket(*id).part(&want.name).is_some());
        }
        lock.holders().map(|(_, id)| id).find(|id| self.ticket(*id).owner_key(*id) == *owner)
    }

    fn reenter(
        &mut self,
        id: TicketId,
        request: &Acquire,
        identity: RequestIdentity,
    ) -> RuleResult<Answer> {
        if self.ticket(id).depth >= limits::DEPTH_MAX {
            return refuse(limit("depth", u64::from(limits::DEPTH_MAX)));
        }
        let (made, now) = (generated_key(id), self.state.now);
        let ticket = self.ticket_mut(id);
        let (levels, held_for) = (ticket.depth as usize, ticket.held_for(now));
        ticket.depth += 1;
        let cold = ticket.cold_mut();
        // From here on each level has an id, so that a cancel releases the right one.
        while cold.requests.len() < levels {
            cold.requests.insert(0, made);
        }
        cold.requests.push(identity.key().unwrap_or(made));
        cold.lock_delay = cold.lock_delay.max(request.lock_delay);
        if !request.at_least.is_zero() {
            cold.at_least = cold.at_least.max(held_for + request.at_least);
        }
        self.remember_request(identity, id);
        // An earlier grant that was never delivered counts as delivered now.
        self.set_grace(id, None);
        self.restart_record_ttl(id);
        let again = Answer::Granted(Box::new(self.granted(id)));
        match &request.request {
            RequestName::Client(text) => Ok(again.with_request_id(text)),
            RequestName::Unnamed => Ok(again),
        }
    }

    /// A busy lock refuses requests for another kind or size. After a resize, requests may name any size if
    /// their weight fits.
    pub(super) fn check_kinds(&self, wants: &[Want]) -> RuleResult<()> {
        for want in wants {
            let Some(lock) = self.state.locks.get(&want.name).filter(|lock| !lock.is_idle()) else {
                continue;
            };
            let fine = match (lock.resized(), lock.kind, want.claim) {
                (Some(permits), _, Claim::Permits { weight, .. }) => weight.get() <= permits.get(),
                (None, kind, claim) => kind == claim.kind(),
                (Some(_), ..) => false,
            };
            if !fine {
                let permits = match (lock.resized(), lock.kind) {
                    (Some(permits), _) | (None, Kind::Semaphore(permits)) => Some(permits),
                    (None, Kind::Plain) => None,
                };
                return refuse(Refusal::CapacityMismatch { name: want.name.clone(), permits });
            }
        }
        Ok(())
    }

    /// Checks all limits that a new ticket could exceed.
    fn check_bounds(&self, request: &Acquire, free: bool) -> RuleResult<()> {
        let wants = request.wants.len() as u32;
        self.check_tokens(0)?;
        if self.index.leases.contains_key(&lease_key(&request.lease.hash())) {
            return Err(invalid("lease", "is already in use (random id collision)"));
        }
        self.check_quota(&request.caller, wants, free)?;
        if free || request.wait.is_zero() {
            return Ok(());
        }
        let queue_max = if self.mode == Mode::SingleRecord {
            limits::RECORD_QUEUE_MAX
        } else {
            limits::QUEUE_MAX
        };
        let full = |want: &Want| {
            self.state.locks.get(&want.name).is_some_and(|lock| lock.queue_length() >= queue_max)
        };
        if request.wants.iter().any(full) {
            return refuse(limit("queue", queue_max as u64));
        }
        Ok(())
    }

    pub(super) fn check_quota(&self, caller: &Caller, wants: u32, free: bool) -> RuleResult<()> {
        let Some(quota) = &caller.quota else { return Ok(()) };
        let usage = self.usage(&caller.key);
        if let Some(max) = quota.held_max
            && usage.held + wants > max
        {
            return refuse(limit("held", u64::from(max)));
        }
        if let Some(max) = quota.waiting_max
            && !free
            && usage.waiting >= max
        {
            return refuse(limit("waiting", u64::from(max)));
        }
        Ok(())
    }

    pub(super) fn check_session(&self, handle: &SessionHandle) -> RuleResult<()> {
        self.verify_session(handle).map_err(|end| Box::new(Refusal::SessionEnded(end)))
    }
}

/// The owner of a request in its scope. `None` for a new owner, which cannot hold anything yet.
pub(super) fn owner_key_of(request: &Acquire, owner: &OwnerName) -> Option<OwnerKey> {
    match (owner, &request.life) {
        (OwnerName::Named(owner), Life::Session(handle)) => {
            Some(OwnerKey::InSession(handle.id, owner.clone()))
        }
        (OwnerName::Named(owner), Life::Own(_)) => {
            Some(OwnerKey::InKey(request.caller.key.clone(), owner.clone()))
        }
        (OwnerName::Session, Life::Session(handle)) => Some(OwnerKey::Session(handle.id)),
        (OwnerName::Session | OwnerName::Fresh, _) => None,
    }
}

pub(super) fn owner_name(request: &Acquire) -> OwnerName {
    match (&request.owner, &request.life) {
        (Some(owner), _) => OwnerName::Named(owner.clone()),
        (None, Life::Session(_)) => OwnerName::Session,
        (None, Life::Own(_)) => OwnerName::Fresh,
    }
}

fn parts(wants: &[Want]) -> Parts {
    let part = |want: &Want| Part {
        name: want.name.clone(),
        claim: want.claim,
        token: crate::Token::default(),
    };
    match wants {
        [one] => Parts::One(part(one)),
        many => Parts::Many(many.iter().map(part).collect()),
    }
}

/// The rarely used fields of a ticket; `None` for a plain request that does not wait.
fn cold_part(
    request: &Acquire,
    identity: &RequestIdentity,
    wait_until: Option<Time>,
) -> Option<Box<ColdTicket>> {
    let plain = request.lock_delay.is_zero() && request.at_least.is_zero();
    if plain && wait_until.is_none() && identity.text().is_none() {
        return None;
    }
    Some(Box::new(ColdTicket {
        wait_until,
        lock_delay: request.lock_delay,
        at_least: request.at_least,
        ..ColdTicket::of(identity)
    }))
}

fn check_shape(request: &Acquire) -> RuleResult<()> {
    if request.wants.is_empty() || request.wants.len() > limits::LOCKS_IN_REQUEST_MAX {
        return Err(invalid("locks", "must name 1 to 256 locks"));
    }
    if let Some(twice) = duplicate_name(&request.wants) {
        return refuse(Refusal::DuplicateName(twice.clone()));
    }
    for want in &request.wants {
        if let Claim::Permits { permits, weight } = want.claim
            && Claim::permits(permits, weight) != Some(want.claim)
        {
            return Err(invalid("weight", "must be at most `permits`"));
        }
    }
    if let Life::Own(ttl) = request.life {
        check_ttl(ttl)?;
    }
    check_at_most("wait", request.wait, limits::WAIT_MAX)?;
    check_at_most("lock_delay", request.lock_delay, limits::LOCK_DELAY_MAX)?;
    check_at_most("at_least", request.at_least, limits::AT_LEAST_MAX)
}

fn duplicate_name(wants: &[Want]) -> Option<&LockName> {
    if wants.len() < 2 {
        return None;
    }
    let mut names: Vec<&LockName> = wants.iter().map(|want| &want.name).collect();
    names.sort();
    names.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[1])
}
