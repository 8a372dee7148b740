//! Acquires and retries.

use super::*;

impl Naive {
    pub(super) fn acquire(&mut self, request: &Acquire) -> ModelAnswer {
        let parent = request.under.and_then(|lease| self.granted_by(&lease));
        let first = self.changes.len();
        let (id, answer) = self.acquire_under(request, parent)?;
        if let Some((id, parent)) = id.zip(parent) {
            let ticket = self.ticket_mut(id);
            ticket.parent = ticket.parent.or(Some(parent).filter(|parent| *parent < id));
            let (outer, owner) = (self.outer_lock(id), self.ticket(id).shown_owner());
            for change in &mut self.changes[first..] {
                if let Change::Lock(change) = change
                    && (change.owner.as_ref() == Some(&owner)
                        || std::env::var_os("STRICT").is_none())
                {
                    change.under.clone_from(&outer);
                }
            }
        }
        Ok(answer)
    }

    /// Returns the ticket of the request, if it has one, and the answer.
    fn acquire_under(
        &mut self,
        request: &Acquire,
        parent: Option<TicketId>,
    ) -> Result<(Option<TicketId>, String), String> {
        check_shape(request)?;
        if let Life::Session(handle) = &request.life {
            self.check_session(handle)?;
        }
        if let Some((id, text)) = self.retried_ticket(request)? {
            self.client_returned(id);
            let answer = self.describe_ticket(id, text);
            let answer =
                if request.start.is_some() { self.repeat_start(id, &answer)? } else { answer };
            return Ok((Some(id), answer));
        }
        let (original, body, mut request) = (request, body_of(request), request.clone());
        for want in &mut request.wants {
            if want.claim == Claim::Exclusive && self.resized(&want.name) == Some(1) {
                want.claim = Claim::Permits { permits: Permits::ONE, weight: Weight::ONE };
            }
        }
        let place = self.place_of(&request);
        if let Some(start) = &request.start
            && place.is_some_and(|id| self.ticket(id).granted.is_some())
        {
            return self.start_job(&request, body, start);
        }
        let requester = owner_of_request(&request);
        if let Some(id) = self.reentrant_ticket(&request, requester.as_ref())? {
            return Ok((Some(id), self.reenter(id, &request, scope_of(&request), body)));
        }
        self.check_kinds(&request)?;
        let free = request.wants.iter().all(|want| self.is_available(&want.name, want.claim, None));
        if request.wants.iter().any(|want| self.end_overdue_delay(&want.name)) {
            return self.acquire_under(original, parent);
        }
        self.check_unused(request.lease.hash())?;
        self.check_quota(&request.caller, request.wants.len(), free || place.is_some())?;
        if let Some(start) = self.start_of(&request) {
            return self.start_job(&request, body, &start);
        }
        if !free && request.wait.is_zero() {
            return Err(format!("held {}", self.blocked(&request.wants, None, 0)));
        }
        let owners = [self.owners_from(parent), Vec::from_iter(requester)].concat();
        if !free && self.closes_cycle(&owners, &request.wants, None) {
            return Err("deadlock".into());
        }
        let id = self.admit(&request, body, free);
        Ok((Some(id), self.describe_ticket(id, None)))
    }

    /// The ticket of a retry, and the id that its client chose.
    fn retried_ticket<'a>(
        &self,
        request: &'a Acquire,
    ) -> Result<Option<(TicketId, Option<&'a RequestId>)>, String> {
        let RequestName::Client(text) = &request.request else { return Ok(None) };
        if let Some(scope) = scope_of(request) {
            return Ok(self.ticket_of_retry(&scope, &body_of(request))?.map(|id| (id, Some(text))));
        }
        let id = self.ticket_of_generated_id(text).ok_or(finished(Ended::Over, None))?;
        let names = BTreeSet::from_iter(request.wants.iter().map(|want| want.name.clone()));
        let is_same = names == BTreeSet::from_iter(self.names_of(id));
        if is_same { Ok(Some((id, None))) } else { Err("request id reused".into()) }
    }

    pub(super) fn ticket_of_generated_id(&self, text: &RequestId) -> Option<TicketId> {
        let has_it = |it: &&Ticket| {
            let secret = RequestKey::of(&[b"request", &it.lease.hash(), &it.id.0.to_le_bytes()]);
            it.text.is_none()
                && (it.ids.is_empty() || it.ids.contains(&Scope::Made))
                && text.as_str() == format!("srv-{}-{}", it.id.0, secret.letters())
        };
        self.tickets.iter().find(has_it).map(|ticket| ticket.id)
    }

    pub(super) fn admit(&mut self, request: &Acquire, body: String, free: bool) -> TicketId {
        let (id, scope) = (self.next_ticket(), scope_of(request));
        for want in &request.wants {
            self.take_kind(want);
        }
        let parts = request.wants.iter().map(|want| Part {
            name: want.name.clone(),
            claim: want.claim,
            token: Token::default(),
        });
        let text = if let RequestName::Client(text) = &request.request { Some(text) } else { None };
        self.tickets.push(Ticket {
            id,
            parts: parts.collect(),
            key: request.caller.key.clone(),
            owner: match (&request.owner, &request.life) {
                (Some(owner), _) => OwnerName::Named(owner.clone()),
                (None, Life::Session(_)) => OwnerName::Session,
                (None, Life::Own(_)) => OwnerName::Fresh,
            },
            life: match request.life {
                Life::Session(handle) => Lifetime::Session(handle.id),
                Life::Own(ttl) => Lifetime::Own { ttl, until: Time::ZERO },
            },
            lease: request.lease,
            note: request.note.clone(),
            attributes: request.attributes.clone(),
            parent: None,
            recalls: vec![],
            upgraded: vec![],
            arrived: self.now,
            granted: None,
            wait_until: self.now + request.wait,
            grace_until: None,
            client_knows_id: text.is_some(),
            passed_over: false,
            depth: 0,
            ids: scope.iter().cloned().collect(),
            text: text.cloned(),
            lock_delay: request.lock_delay,
            at_least: request.at_least,
        });
        if let Some(scope) = scope {
            self.use_number(&scope);
            self.remember(scope, Some(body), State::Lifetime(id));
        }
        self.note_other_lock(id);
        if free {
            self.grant(id)
        } else {
            self.report_each(id, Action::Queued)
        }
        id
    }

    /// An unused lock takes the kind of its next request.
    pub(super) fn take_kind(&mut self, want: &Want) {
        let idle = self.is_idle(&want.name);
        let permits = permits_of(want.claim);
        match self.locks.iter_mut().find(|lock| lock.name == want.name) {
            Some(lock) if idle => {
                lock.permits = permits;
                (lock.resized, lock.idle_since) = (None, None);
            }
            Some(_) => {}
            None => {
                let (name, opens) = (want.name.clone(), Time::ZERO);
                self.locks.push(Lock {
                    name,
                    permits,
                    resized: None,
                    opens,
                    opening: false,
                    idle_since: None,
                    history: vec![],
                });
            }
        }
    }

    pub(super) fn use_number(&mut self, scope: &Scope) {
        if let Scope::Numbered(id, number) = scope
            && let Some(session) = self.sessions.iter_mut().find(|session| session.id == *id)
        {
            session.used.insert(*number);
        }
    }

    /// `None` for a new request.
    pub(super) fn ticket_of_retry(
        &self,
        scope: &Scope,
        body: &str,
    ) -> Result<Option<TicketId>, String> {
        if let Some(seen) = self.seen(scope) {
            let (state, same) = (seen.state, seen.body.as_deref() == Some(body));
            let was_cancelled = matches!(state, State::Over(Ended::Cancelled, None, _));
            if !same && !was_cancelled {
                return Err("request id reused".into());
            }
            return match state {
                State::Lifetime(id) => Ok(Some(id)),
                State::Over(ended, token, _) => Err(finished(ended, token)),
                State::Opened(_) => Err("request id reused".into()),
            };
        }
        match scope {
            Scope::Numbered(id, number) if self.number_used(*id, *number) => {
                Err(finished(Ended::Over, None))
            }
            _ => Ok(None),
        }
    }

    fn number_used(&self, id: SessionId, number: u64) -> bool {
        self.session(id).is_some_and(|session| session.used.contains(&number))
    }

    /// The ticket with which the owner already holds one of the locks, if it may re-enter.
    fn reentrant_ticket(
        &self,
        request: &Acquire,
        requester: Option<&OwnerId>,
    ) -> Result<Option<TicketId>, String> {
        let Some(requester) = requester else { return Ok(None) };
        for want in &request.wants {
            let mut own = self.holders(&want.name);
            let holders = own.len();
            own.retain(|(_, id, _)| self.owner_of(self.ticket(*id)) == *requester);
            // Of several grants, the machine finds the first by ticket or by token, whichever of its lists is shorter.
            if own.first().is_some_and(|(_, id, _)| self.grants_of_owner(*id).len() <= holders) {
                own.sort_by_key(|(_, id, _)| *id);
            }
            let Some((token, id, claim)) = own.first() else { continue };
            let covers =
                *claim == want.claim || (*claim == Claim::Exclusive && want.claim == Claim::Shared);
            let alone = request.wants.len() == 1 && self.ticket(*id).parts.len() == 1;
            if request.reentrant && covers && alone {
                return Ok(Some(*id));
            }
            return Err(format!("already held {token}"));
        }
        Ok(None)
    }

    fn reenter(
        &mut self,
        id: TicketId,
        request: &Acquire,
        scope: Option<Scope>,
        body: String,
    ) -> String {
        let now = self.now;
        let ticket = self.ticket_mut(id);
        let held = now.since(ticket.granted.expect("it is held"));
        ticket.ids.splice(0..0, vec![Scope::Made; ticket.depth as usize - ticket.ids.len()]);
        ticket.ids.push(scope.clone().unwrap_or(Scope::Made));
        ticket.depth += 1;
        ticket.grace_until = None;
        ticket.lock_delay = ticket.lock_delay.max(request.lock_delay);
        if !request.at_least.is_zero() {
            ticket.at_least = ticket.at_least.max(held + request.at_least);
        }
        if let Some(scope) = scope {
            self.use_number(&scope);
            self.remember(scope, Some(body), State::Lifetime(id));
        }
        match &request.request {
            RequestName::Client(text) => self.describe_grant_as(id, Some(text)),
            RequestName::Unnamed => self.describe_grant(id),
        }
    }

    pub(super) fn check_kinds(&self, request: &Acquire) -> Result<(), String> {
        for want in request.wants.iter().filter(|want| !self.is_idle(&want.name)) {
            let has = self.lock(&want.name).and_then(|lock| lock.permits);
            let fine = match (self.resized(&want.name), want.claim) {
                (Some(permits), Claim::Permits { weight, .. }) => weight.get() <= permits,
                (Some(_), _) => false,
                (None, claim) => permits_of(claim) == has,
            };
            if !fine {
                return Err(mismatch(&want.name, self.resized(&want.name).or(has)));
            }
        }
        Ok(())
    }

    pub(super) fn check_quota(
        &self,
        caller: &Caller,
        wants: usize,
        free: bool,
    ) -> Result<(), String> {
        let Some(quota) = &caller.quota else { return Ok(()) };
        let own = || self.tickets.iter().filter(|ticket| ticket.key == caller.key);
        let held: usize =
            own().filter(|t| t.granted.is_some()).map(|ticket| ticket.parts.len()).sum();
        let waiting = own().filter(|ticket| ticket.granted.is_none()).count();
        if let Some(max) = quota.held_max.filter(|max| held + wants > *max as usize) {
            return Err(format!("limit held {max}"));
        }
        match quota.waiting_max.filter(|max| !free && waiting >= *max as usize) {
            Some(max) => Err(format!("limit waiting {max}")),
            None => Ok(()),
        }
    }

    /// Whether no other waiter is first and the claim fits.
    pub(super) fn is_available(&self, name: &LockName, claim: Claim, id: Option<TicketId>) -> bool {
        let first = self.first(name).is_none_or(|first| Some(first) == id);
        first && self.upgrade_at(name).is_none() && self.fits(name, claim)
    }

    /// The holders and locks that block a request, as text.
    pub(super) fn blocked(&self, wants: &[Want], id: Option<TicketId>, own: usize) -> String {
        let blocked: Vec<LockName> = wants
            .iter()
            .filter(|want| !self.is_available(&want.name, want.claim, id))
            .map(|want| want.name.clone())
            .collect();
        let Some(first) = blocked.first() else { return "by no holder".into() };

        let queue = self.queue_length(first) - own;
        text::describe_blockers(
            &self.shown_holders(first),
            &blocked,
            queue,
            self.opens(first).since(self.now),
        )
    }
}

pub(super) fn wants_of(ticket: &Ticket) -> Vec<Want> {
    let want = |part: &Part| Want { name: part.name.clone(), claim: part.claim };
    ticket.parts.iter().map(want).collect()
}

pub(super) fn finished(ended: Ended, token: Option<Token>) -> String {
    format!("request finished {ended:?} {token:?}")
}

pub(super) fn mismatch(name: &LockName, permits: Option<u32>) -> String {
    format!("capacity mismatch {name} {permits:?}")
}

fn permits_of(claim: Claim) -> Option<u32> {
    match claim {
        Claim::Permits { permits, .. } => Some(permits.get()),
        Claim::Exclusive | Claim::Shared => None,
    }
}

fn owner_of_request(request: &Acquire) -> Option<OwnerId> {
    match (&request.owner, &request.life) {
        (Some(owner), Life::Session(handle)) => Some(OwnerId::InSession(handle.id, owner.clone())),
        (Some(owner), Life::Own(_)) => {
            Some(OwnerId::InKey(request.caller.key.clone(), owner.clone()))
        }
        (None, Life::Session(handle)) => Some(OwnerId::Session(handle.id)),
        (None, Life::Own(_)) => None,
    }
}

/// `None` for a request without an id, or with a generated one.
pub(super) fn scope_of(request: &Acquire) -> Option<Scope> {
    let RequestName::Client(text) = &request.request else { return None };
    if text.as_str().starts_with("srv-") {
        return None;
    }
    let session = match &request.life {
        Life::Session(handle) => Some(handle.id),
        Life::Own(_) => None,
    };
    let names = request.wants.iter().map(|want| want.name.clone()).collect();
    Some(scope(&request.caller.key, session, names, text))
}

pub(super) fn scope(
    key: &KeyName,
    session: Option<SessionId>,
    mut names: Vec<LockName>,
    text: &RequestId,
) -> Scope {
    if let (Some(session), Some(number)) = (session, text.sequence()) {
        return Scope::Numbered(session, number);
    }
    names.sort();
    let key = if session.is_some() { None } else { Some(key.clone()) };
    Scope::Acquire(session, key, names, text.to_string())
}

fn body_of(request: &Acquire) -> String {
    let life = match &request.life {
        Life::Session(handle) => format!("{:?}", handle.id),
        Life::Own(ttl) => format!("{ttl:?}"),
    };
    let Acquire { wants, owner, reentrant, lock_delay, at_least, .. } = request;
    format!("{wants:?} {life} {owner:?} {reentrant} {lock_delay:?} {at_least:?}")
}

fn check_shape(request: &Acquire) -> Result<(), String> {
    if request.wants.is_empty() || request.wants.len() > 256 {
        return Err("invalid locks".into());
    }
    let mut names: Vec<&LockName> = request.wants.iter().map(|want| &want.name).collect();
    names.sort();
    if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("named twice {}", twice[0]));
    }
    for want in &request.wants {
        if let Claim::Permits { permits, weight } = want.claim
            && (weight.get() > permits.get() || permits == Permits::ONE)
        {
            return Err("invalid weight".into());
        }
    }
    if let Life::Own(ttl) = request.life {
        check_ttl(ttl)?;
    }
    for (what, span, max) in [
        ("wait", request.wait, limits::WAIT_MAX),
        ("lock_delay", request.lock_delay, limits::LOCK_DELAY_MAX),
        ("at_least", request.at_least, limits::AT_LEAST_MAX),
    ] {
        if span > max {
            return Err(format!("invalid {what}"));
        }
    }
    Ok(())
}

pub(super) fn check_ttl(ttl: Duration) -> Result<(), String> {
    let fine = (limits::TTL_MIN..=limits::TTL_MAX).contains(&ttl);
    if fine { Ok(()) } else { Err("invalid ttl".into()) }
}
