//! A second, simple implementation of the rules with lists and without indexes.
//!
//! Its answers are text, so that a difference to the machine is easy to read. It has no estimates of waiting times, no
//! members of a deadlock, and none of the limits that `bounds.rs` tests.

mod acquire;
mod attributes;
mod convert;
mod deadlock;
mod due;
mod end;
mod feed;
mod history;
mod jobs;
mod keys;
mod listeners;
mod operate;
mod places;
mod release;
mod renew;
mod schedule;
mod session;
mod tables;
mod text;
mod transaction;
mod views;

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_core::*;

pub(crate) use text::{answer_text, outcome_text};
pub(crate) use views::Views;

#[derive(Default)]
pub(crate) struct Naive {
    now: Time,
    date: WallTime,
    format: FormatVersion,
    epoch: u64,
    revision: u64,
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
    receipts: Vec<(Receipt, Time)>,
    /// Locks to remove after a day, in the order in which they are looked at.
    idle: Vec<(Time, LockName)>,
    jobs: Vec<schedule::Job>,
    /// The latest end of the period of a run.
    periods_end: Time,
    /// The past grants without a stored purpose.
    unrecorded: Vec<Token>,
    keys: Vec<keys::Key>,
    /// When the old secrets of expired keys would have ended. The machine still asks for a tick then, which does nothing.
    unused_secret_ends: Vec<(KeyName, Time)>,
    tables: Vec<tables::Table>,
    /// The highest id of all dropped tables.
    last_dropped_id: u64,
    changes: Vec<Change>,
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
    lease: LeaseRecord,
    note: Option<Note>,
    attributes: Attributes,
    /// The grant under which it was requested.
    parent: Option<TicketId>,
    recalls: Vec<(LockName, Time, OperatorAction)>,
    /// The upgrades that it got after a wait.
    upgraded: Vec<(LockName, TicketId)>,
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
    idle_since: Option<Time>,
    /// With the time of their end, oldest first.
    history: Vec<(Time, HistoryEntry)>,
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
    pub(crate) fn new(format: FormatVersion) -> Self {
        Naive { format, ..Naive::default() }
    }

    /// The answers and the outcomes of waiting requests as text, and the changes.
    pub(crate) fn apply(
        &mut self,
        batch: &Batch,
    ) -> (Vec<String>, Vec<(TicketId, String)>, Vec<Change>) {
        (self.now, self.date) = (self.now.max(batch.now), batch.wall);
        self.process_deadlines();
        self.remove_idle_locks();
        let answers = batch.commands.iter().map(|command| {
            self.format = self.format.max(command.version());
            let answer = self.execute(command);
            answer.unwrap_or_else(|refusal| format!("refused: {refusal}"))
        });
        let answers = answers.collect();
        (answers, std::mem::take(&mut self.settled), std::mem::take(&mut self.changes))
    }

    fn execute(&mut self, command: &Command) -> ModelAnswer {
        match command {
            Command::Tick | Command::RaiseFormat { .. } => Ok("done".into()),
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
            Command::Recall(recall) => self.recall(recall),
            Command::Break(breaking) => self.break_grants(breaking),
            Command::Resize(resize) => self.resize(resize),
            Command::OpenSession(open) => self.open_session(open),
            Command::KeepAlive { session } => self.keep_alive(session),
            Command::EndSession(end) => self.end_session(end),
            Command::RaiseEpoch { epoch } => self.raise_epoch(*epoch),
            Command::PutKey(record) => Ok(self.put_key(record)),
            Command::RemoveKey { name, .. } => self.remove_key(name),
            Command::WriteRow(write) => self.write_row(write),
            Command::MakeTable { table } => Ok(self.make_table(table)),
            Command::DropTable { table } => Ok(self.drop_table(table)),
            Command::TakeIds(take) => self.take_ids(take),
            Command::EndDelay(end) => self.end_only_delay(end),
            Command::Job(command) => self.change_job(command),
            Command::Transaction(transaction) => self.transact(transaction),
            Command::Amend(amend) => self.amend(amend),
            Command::RenewByToken(renew) => self.renew_by_token(renew),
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

    fn lock_mut(&mut self, name: &LockName) -> Option<&mut Lock> {
        self.locks.iter_mut().find(|lock| lock.name == *name)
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
            let first = self.changes.len();
            self.grant(id);
            // Its session tells from this that the request has waited.
            for change in &mut self.changes[first..] {
                if let Change::Lock(LockChange { session: Some(_), micros, .. }) = change {
                    *micros = (*micros).max(1);
                }
            }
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
        self.report_each(id, Action::Granted);
    }

    fn next_token(&mut self) -> Token {
        let micros = self.date.0.saturating_mul(1_000);
        if self.format.get() >= 11 && micros < 1 << 52 {
            self.tokens = self.tokens.max(micros);
        }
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

    fn held_for(&self, id: TicketId) -> Duration {
        self.now.since(self.ticket(id).granted.unwrap_or(self.now))
    }

    fn ttl(&self, id: TicketId) -> Duration {
        match self.ticket(id).life {
            Lifetime::Own { ttl, .. } => ttl,
            Lifetime::Session(session) => {
                self.session(session).expect("a ticket's session lives").ttl
            }
        }
    }

    /// Refuses a lease that a ticket has.
    fn check_unused(&self, lease: [u8; 32]) -> Result<(), String> {
        let is_used = self.tickets.iter().any(|ticket| ticket.lease.hash() == lease);
        if is_used { Err("invalid lease".into()) } else { Ok(()) }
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

impl Ticket {
    fn part(&self, name: &LockName) -> &Part {
        self.parts.iter().find(|part| part.name == *name).expect("the ticket has the lock")
    }

    fn session(&self) -> Option<SessionId> {
        match self.life {
            Lifetime::Session(id) => Some(id),
            Lifetime::Own { .. } => None,
        }
    }

    fn shown_owner(&self) -> Owner {
        let text = match (&self.owner, self.session()) {
            (OwnerName::Named(owner), _) => owner.to_string(),
            (OwnerName::Session, Some(session)) => session.to_string(),
            _ => format!("o-{}", self.id.0),
        };
        Owner::new(text).expect("valid owner")
    }
}

fn weight(claim: Claim) -> u64 {
    match claim {
        Claim::Exclusive => 1 << 31,
        Claim::Shared => 1,
        Claim::Permits { weight, .. } => u64::from(weight.get()),
    }
}
