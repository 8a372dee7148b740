//! A second, simple implementation of the rules with lists and without indexes.
//!
//! Its answers are text, so that a difference to the machine is easy to read.

mod acquire;
mod convert;
mod due;
mod end;
mod operate;
mod session;
mod text;

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_core::*;

pub(crate) use text::{answer_text, outcome_text};

#[derive(Default)]
pub(crate) struct Naive {
    now: Time,
    tokens: u64,
    tickets_made: u64,
    sessions_made: u64,
    tickets: Vec<Ticket>,
    upgrades: Vec<Upgrade>,
    sessions: Vec<Session>,
    ended_sessions: Vec<(SessionId, SessionEnd)>,
    locks: Vec<Lock>,
    seen: Vec<KnownRequest>,
    ended_leases: Vec<EndedLease>,
    settled: Vec<(TicketId, String)>,
    /// The operator whose command is being executed.
    force: Option<OperatorAction>,
}

#[derive(Clone)]
struct Ticket {
    id: TicketId,
    parts: Vec<Part>,
    key: KeyName,
    owner: OwnerName,
    life: Lifetime,
    lease: [u8; 32],
    arrived: Time,
    granted: Option<Time>,
    wait_until: Time,
    grace_until: Option<Time>,
    /// Whether the client can retry the request.
    client_knows_id: bool,
    /// Whether others may overtake it because its client is disconnected.
    passed_over: bool,
    depth: u32,
    ids: Vec<Scope>,
    text: Option<RequestId>,
    lock_delay: Duration,
    at_least: Duration,
}

#[derive(Clone)]
struct Part {
    name: LockName,
    claim: Claim,
    token: Token,
}

#[derive(Clone, PartialEq)]
enum OwnerName {
    Session,
    Fresh,
    Named(Owner),
}

#[derive(Clone, Copy)]
enum Lifetime {
    Session(SessionId),
    Own { ttl: Duration, until: Time },
}

/// An owner in its scope.
#[derive(Clone, PartialEq)]
enum OwnerId {
    Session(SessionId),
    InSession(SessionId, Owner),
    InKey(KeyName, Owner),
    Fresh(TicketId),
}

struct Upgrade {
    id: TicketId,
    ticket: TicketId,
    name: LockName,
    arrived: Time,
    wait_until: Time,
    grace_until: Option<Time>,
}

struct Session {
    id: SessionId,
    handle: SessionHandle,
    key: KeyName,
    ttl: Duration,
    until: Time,
    used: BTreeSet<u64>,
    lost: Vec<(Time, LockName, Token, Option<OperatorAction>)>,
    opened_by: Option<Scope>,
}

struct Lock {
    name: LockName,
    /// `None` for a plain lock.
    permits: Option<u32>,
    resized: Option<u32>,
    opens: Time,
    /// Whether a delay has not ended yet.
    opening: bool,
}

/// A request id in its scope.
#[derive(Clone, Debug, PartialEq)]
enum Scope {
    Acquire(Option<SessionId>, Option<KeyName>, Vec<LockName>, String),
    Numbered(SessionId, u64),
    Release(KeyName, [u8; 32], String),
    Open(KeyName, String),
    /// A level of a re-entrant grant without a request id.
    Made,
}

struct KnownRequest {
    scope: Scope,
    /// The other fields of the request as text. They must be the same in a retry.
    body: Option<String>,
    state: State,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Lifetime(TicketId),
    Opened(SessionId),
    Over(Ended, Option<Token>, Time),
}

struct EndedLease {
    lease: [u8; 32],
    ended: Ended,
    at: Time,
    held: Duration,
    token: Token,
    name: Option<LockName>,
    force: Option<OperatorAction>,
}

/// The answer as text, or a refusal as text.
type ModelAnswer = Result<String, String>;

impl Naive {
    /// The answers and the outcomes of waiting requests, as text.
    pub(crate) fn apply(&mut self, batch: &Batch) -> (Vec<String>, Vec<(TicketId, String)>) {
        self.now = self.now.max(batch.now);
        self.process_deadlines();
        let answers = batch.commands.iter().map(|command| {
            let answer = self.execute(command);
            answer.unwrap_or_else(|refusal| format!("refused: {refusal}"))
        });
        let answers = answers.collect();
        (answers, std::mem::take(&mut self.settled))
    }

    fn execute(&mut self, command: &Command) -> ModelAnswer {
        match command {
            Command::Tick => Ok("done".into()),
            Command::NewTerm => Ok(self.begin_term()),
            Command::Acquire(acquire) => self.acquire(acquire),
            Command::Renew(renew) => self.renew(renew),
            Command::Shorten(shorten) => self.shorten(shorten),
            Command::Release(release) => self.release(release),
            Command::Cancel(cancel) => self.cancel(cancel),
            Command::Detach(detach) => Ok(self.detach(*detach)),
            Command::AnnounceListeners { tickets, open } => Ok(self.listen(tickets, *open)),
            Command::Absent { tickets, within, gives_back } => {
                Ok(self.mark_absent(tickets, *within, *gives_back))
            }
            Command::Convert(convert) => self.convert(convert),
            Command::HandOver(hand_over) => self.hand_over(hand_over),
            Command::Recall(recall) => {
                Ok(format!("recalled {}", self.holders_with(&recall.name, recall.token).len()))
            }
            Command::Break(breaking) => self.break_grants(breaking),
            Command::Resize(resize) => self.resize(resize),
            Command::OpenSession(open) => self.open_session(open),
            Command::KeepAlive { session } => self.keep_alive(session),
            Command::EndSession(end) => self.end_session(end),
            Command::RaiseEpoch { .. }
            | Command::PutKey(_)
            | Command::RemoveKey { .. }
            | Command::WriteRow(_)
            | Command::MakeTable { .. }
            | Command::DropTable { .. }
            | Command::EndDelay(_)
            | Command::Job(_)
            | Command::Amend(_)
            | Command::RenewByToken(_)
            | Command::RaiseFormat { .. }
            | Command::TakeIds(_) => Err("is not in the model".into()),
        }
    }

    fn ticket(&self, id: TicketId) -> &Ticket {
        self.tickets.iter().find(|ticket| ticket.id == id).expect("the model has the ticket")
    }

    fn ticket_mut(&mut self, id: TicketId) -> &mut Ticket {
        self.tickets.iter_mut().find(|ticket| ticket.id == id).expect("the model has the ticket")
    }

    fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.iter().find(|session| session.id == id)
    }

    /// Checks a session handle. The error is the refusal.
    fn check_session(&self, handle: &SessionHandle) -> Result<(), String> {
        let end = match self.session(handle.id) {
            Some(session) if session.handle == *handle => return Ok(()),
            Some(_) => SessionEnd::Unknown,
            None => self.end_of(handle.id),
        };
        Err(format!("session ended {end:?}"))
    }

    fn end_of(&self, id: SessionId) -> SessionEnd {
        let ended = self.ended_sessions.iter().find(|(ended, _)| *ended == id);
        ended.map_or(SessionEnd::Unknown, |(_, end)| end.clone())
    }

    /// Holders in order of token.
    fn holders(&self, name: &LockName) -> Vec<(Token, TicketId, Claim)> {
        let granted = self.tickets.iter().filter(|ticket| ticket.granted.is_some());
        let mut holders: Vec<_> = granted
            .filter_map(|ticket| {
                let part = ticket.parts.iter().find(|part| part.name == *name)?;
                Some((part.token, ticket.id, part.claim))
            })
            .collect();
        holders.sort_by_key(|(token, ..)| *token);
        holders
    }

    /// The waiters in order of arrival, without an upgrade.
    fn queue(&self, name: &LockName) -> Vec<(TicketId, Claim)> {
        let waiting = self.tickets.iter().filter(|ticket| ticket.granted.is_none());
        let mut queue: Vec<_> = waiting
            .filter_map(|ticket| {
                let part = ticket.parts.iter().find(|part| part.name == *name)?;
                Some((ticket.id, part.claim))
            })
            .collect();
        queue.sort_by_key(|(id, _)| *id);
        queue
    }

    /// The next waiter.
    fn first(&self, name: &LockName) -> Option<TicketId> {
        let mut queue = self.queue(name).into_iter().map(|(id, _)| id);
        queue.find(|id| !self.ticket(*id).passed_over)
    }

    /// Whether a waiter in a session is disconnected but may return.
    fn is_absent(&self, id: TicketId) -> bool {
        let ticket = self.ticket(id);
        ticket.client_knows_id
            && (ticket.grace_until.is_some() || ticket.passed_over)
            && ticket.granted.is_none()
            && matches!(ticket.life, Lifetime::Session(_))
    }

    fn upgrade_at(&self, name: &LockName) -> Option<&Upgrade> {
        self.upgrades.iter().find(|upgrade| upgrade.name == *name)
    }

    fn queue_length(&self, name: &LockName) -> usize {
        self.queue(name).len() + usize::from(self.upgrade_at(name).is_some())
    }

    fn is_idle(&self, name: &LockName) -> bool {
        self.holders(name).is_empty() && self.queue_length(name) == 0
    }

    fn lock(&self, name: &LockName) -> Option<&Lock> {
        self.locks.iter().find(|lock| lock.name == *name)
    }

    fn opens(&self, name: &LockName) -> Time {
        self.lock(name).map_or(Time::ZERO, |lock| lock.opens)
    }

    /// The number of permits that an operator set, while the lock is busy.
    fn resized(&self, name: &LockName) -> Option<u32> {
        if self.is_idle(name) { None } else { self.lock(name)?.resized }
    }

    fn capacity(&self, name: &LockName) -> u64 {
        let permits = self.lock(name).and_then(|lock| lock.permits);
        self.resized(name).or(permits).map_or(1 << 31, u64::from)
    }

    fn fits(&self, name: &LockName, claim: Claim) -> bool {
        let holders = self.holders(name);
        let used: u64 = holders.iter().map(|(_, _, claim)| weight(*claim)).sum();
        let any_size = holders.is_empty() && self.resized(name).is_none();
        self.opens(name) <= self.now && (any_size || used + weight(claim) <= self.capacity(name))
    }

    fn owner_of(&self, ticket: &Ticket) -> OwnerId {
        match (&ticket.owner, ticket.life) {
            (OwnerName::Named(owner), Lifetime::Session(id)) => {
                OwnerId::InSession(id, owner.clone())
            }
            (OwnerName::Named(owner), Lifetime::Own { .. }) => {
                OwnerId::InKey(ticket.key.clone(), owner.clone())
            }
            (OwnerName::Session, Lifetime::Session(id)) => OwnerId::Session(id),
            _ => OwnerId::Fresh(ticket.id),
        }
    }

    /// Grants these locks to their next waiters, the earliest first, and continues with the other locks of
    /// granted tickets.
    fn grant_waiters(&mut self, names: &[LockName]) {
        for name in names {
            self.grant_upgrade(name);
        }
        let mut touched: Vec<LockName> = names.to_vec();
        while let Some(id) = self.next_at(&touched) {
            self.grant(id);
            touched.extend(self.ticket(id).parts.iter().map(|part| part.name.clone()));
            let text = self.describe_grant(id);
            self.settled.push((id, text));
        }
    }

    fn next_at(&self, names: &[LockName]) -> Option<TicketId> {
        let heads = names.iter().filter_map(|name| self.first(name));
        heads.filter(|id| self.is_next(*id)).min()
    }

    /// Whether a waiter is first and fits in all its locks, and does not end at this moment.
    fn is_next(&self, id: TicketId) -> bool {
        let ticket = self.ticket(id);
        let is_ending = ticket.grace_until.is_some_and(|at| at <= self.now)
            || matches!(ticket.life, Lifetime::Session(session)
                if self.session(session).is_none_or(|session| session.until <= self.now));
        !is_ending
            && !self.is_absent(id)
            && ticket.parts.iter().all(|part| {
                self.upgrade_at(&part.name).is_none()
                    && self.first(&part.name) == Some(id)
                    && self.fits(&part.name, part.claim)
            })
    }

    fn grant(&mut self, id: TicketId) {
        let now = self.now;
        for place in 0..self.ticket(id).parts.len() {
            let token = self.next_token();
            let part = &mut self.ticket_mut(id).parts[place];
            part.token = token;
        }
        let ticket = self.ticket_mut(id);
        ticket.granted = Some(now);
        ticket.depth = 1;
        if let Lifetime::Own { ttl, until } = &mut ticket.life {
            *until = now + *ttl;
        }
    }

    fn next_token(&mut self) -> Token {
        self.tokens += 1;
        Token::new(self.tokens)
    }

    fn next_ticket(&mut self) -> TicketId {
        self.tickets_made += 1;
        TicketId(self.tickets_made)
    }

    /// A known request, unless it ended too long ago.
    fn seen(&self, scope: &Scope) -> Option<&KnownRequest> {
        let now = self.now;
        self.seen.iter().find(|seen| {
            let forgotten = matches!(seen.state, State::Over(_, _, at)
                if now.since(at) >= limits::REQUEST_ID_RETENTION);
            seen.scope == *scope && !forgotten
        })
    }

    fn remember(&mut self, scope: Scope, body: Option<String>, state: State) {
        self.seen.retain(|seen| seen.scope != scope);
        self.seen.push(KnownRequest { scope, body, state });
    }

    /// Marks a request as ended. Numbers in a session are remembered by the session.
    fn end_request(&mut self, scope: &Scope, ended: Ended, token: Option<Token>) {
        let now = self.now;
        if matches!(scope, Scope::Numbered(..)) {
            return self.seen.retain(|seen| seen.scope != *scope);
        }
        if let Some(seen) = self.seen.iter_mut().find(|seen| seen.scope == *scope) {
            seen.state = State::Over(ended, token, now);
        }
    }

    /// The visible state of a lock: holders and queue.
    pub(crate) fn summary(&self, name: &LockName) -> String {
        let holders: Vec<String> = self
            .holders(name)
            .iter()
            .map(|(token, id, claim)| {
                format!("{token} {claim:?} {}", self.until(*id).since(self.now).as_micros())
            })
            .collect();
        let upgrade = self.upgrade_at(name).map(|upgrade| (upgrade.arrived, Claim::Exclusive));
        let queued =
            self.queue(name).into_iter().map(|(id, claim)| (self.ticket(id).arrived, claim));
        let queue: Vec<String> = upgrade
            .into_iter()
            .chain(queued)
            .map(|(at, claim)| format!("{claim:?} {}", self.now.since(at).as_micros()))
            .collect();
        let opens = self.opens(name).since(self.now).as_micros();
        format!("{name}: holders {holders:?} queue {queue:?} opens {opens}")
    }

    /// Whether no waiter could be granted now.
    pub(crate) fn has_no_grantable_waiter(&self) -> bool {
        let waiting = self.tickets.iter().filter(|ticket| ticket.granted.is_none());
        waiting.map(|ticket| ticket.id).all(|id| !self.is_next(id))
            && self.upgrades.iter().all(|upgrade| {
                upgrade.grace_until.is_some() || !self.can_be_exclusive(&upgrade.name)
            })
    }

    pub(crate) fn usage(&self, key: &KeyName) -> Usage {
        let own = self.tickets.iter().filter(|ticket| ticket.key == *key);
        let mut usage = Usage::default();
        for ticket in own {
            match ticket.granted {
                Some(_) => usage.held += ticket.parts.len() as u32,
                None => usage.waiting += 1,
            }
        }
        usage.sessions = self.sessions.iter().filter(|s| s.key == *key).count() as u32;
        usage
    }

    fn until(&self, id: TicketId) -> Time {
        match self.ticket(id).life {
            Lifetime::Own { until, .. } => until,
            Lifetime::Session(session) => {
                self.session(session).expect("a ticket's session lives").until
            }
        }
    }
}

fn weight(claim: Claim) -> u64 {
    match claim {
        Claim::Exclusive => 1 << 31,
        Claim::Shared => 1,
        Claim::Permits { weight, .. } => u64::from(weight.get()),
    }
}
