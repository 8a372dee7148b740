//! A machine with only one lock, for a backend that stores each lock as one record in a database.
//!
//! The backend reads the record with [`Machine::open`], executes commands as usual, and writes the result of
//! [`Machine::close`]. The rules are the same, with these differences:
//!
//! - Sessions have records of their own. The backend attaches them while the lock's record is open.
//! - Servers have no common clock. Each measures how long it has seen a deadline unchanged, and reports it
//!   with [`Machine::force_deadline`] when the time is over.
//! - The record keeps less history, because each write writes all of it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::acquire::{owner_key_of, owner_name};
use super::state::State;
use super::state::deadlines::{Due, NamedDeadline};
use super::state::lock::Lock;
use super::state::requests::{RequestState, request_key};
use super::state::sequences::Sequences;
use super::state::session::Session;
use super::state::ticket::{OwnerKey, PASSED_OVER, TicketLife, owner_of_session};
use super::{Attribution, Machine, Mode};
use crate::answer::{Ended, Granted, RecalledGrant, Refusal, SessionEnd};
use crate::change::Settled;
use crate::command::{Acquire, RequestName};
use crate::id::{LeaseKey, RequestKey, SessionId, SessionSecret, TicketId, Token, lease_key};
use crate::limits;
use crate::stored::format::FormatVersion;
use crate::stored::state::{BadSnapshot, Content, decode_record, encode_record};
use crate::text::{KeyName, LockName, Note, Owner, RequestId};
use crate::time::{Time, WallTime};
use crate::view::Usage;

/// Most ended requests and most ended leases that a record remembers.
const ENDED_IDS_KEPT_MAX: usize = 16;

/// A session that has tickets in the record, or whose client sends a command now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedSession {
    /// The id.
    pub id: SessionId,
    /// The secret that commands must contain. The backend has checked the session.
    pub secret: SessionSecret,
    /// Its API key.
    pub key: KeyName,
    /// How long it lives without a keep-alive.
    pub ttl: Duration,
    /// The remaining time that was promised to its client; at least one microsecond.
    pub expires_in: Duration,
}

/// A deadline in a lock's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Deadline {
    /// A grant without a session expires.
    Grant(TicketId),
    /// The grace period of a waiter or uncollected grant without a listener ends.
    Grace(TicketId),
    /// The wait of a request ends.
    Wait(TicketId),
    /// A delay ends, and the lock becomes available.
    Opens,
}

/// An owner that holds the lock or waits for it and can have tickets of other locks, too. Deadlock detection
/// needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participant {
    /// Identifies the owner in the records of all locks.
    pub owner_hash: RequestKey,
    /// Whether it holds the lock.
    pub holds: bool,
    /// The owner's name.
    pub owner: Owner,
    /// Its session.
    pub session: Option<SessionId>,
    /// Its note.
    pub note: Option<Note>,
    /// Whether it waits as a [standby](crate::Attributes::is_standby).
    pub is_standby: bool,
}

impl Acquire {
    /// The [`Participant::owner_hash`] of the request's owner; `None` for a new owner.
    pub fn owner_hash(&self) -> Option<RequestKey> {
        owner_key_of(self, &owner_name(self)).map(|owner| owner.owner_hash())
    }
}

/// The [`Participant::owner_hash`] of an owner as a change or a view names it.
pub fn owner_hash_in_session(session: SessionId, owner: &Owner) -> RequestKey {
    match *owner == owner_of_session(session) {
        true => OwnerKey::Session(session).owner_hash(),
        false => OwnerKey::InSession(session, owner.clone()).owner_hash(),
    }
}

impl OwnerKey {
    fn owner_hash(&self) -> RequestKey {
        let of = |session: &SessionId| session.0.to_le_bytes();
        match self {
            OwnerKey::Session(session) => RequestKey::of(&[b"session", &of(session)]),
            OwnerKey::InSession(session, owner) => {
                RequestKey::of(&[b"in session", &of(session), owner.as_str().as_bytes()])
            }
            OwnerKey::InKey(key, owner) => {
                RequestKey::of(&[b"in key", key.as_str().as_bytes(), owner.as_str().as_bytes()])
            }
            OwnerKey::Fresh(id) => RequestKey::of(&[b"fresh", &id.0.to_le_bytes()]),
        }
    }
}

impl Machine {
    /// A lock without history. Its tokens and revisions begin after `floor`. Its ticket ids begin after
    /// `tickets_from`, a random number: if the record was deleted and created again, a slow server must not
    /// confuse the new tickets with old ones.
    pub fn new_single_record(floor: u64, tickets_from: u32) -> Self {
        let tickets_made = u64::from(tickets_from);
        let state = State { tickets_made, grants: floor, revision: floor, ..State::default() };
        let format = FormatVersion::FIRST_OF_RECORDS;
        Machine { mode: Mode::SingleRecord, state, format, ..Machine::default() }
    }

    /// Reads a record. `now` is the machine time at which it was written.
    pub fn open(now: Time, body: &[u8]) -> Result<Self, BadSnapshot> {
        let Content { format, state, extensions, .. } = decode_record(body)?;
        let mode = Mode::SingleRecord;
        let mut machine = Machine { mode, format, state, extensions, ..Machine::default() };
        machine.state.now = now;
        machine.build_indexes();
        Ok(machine)
    }

    /// The record as bytes, without the time. Equal states give equal bytes.
    pub fn close(&mut self) -> Vec<u8> {
        self.detach_sessions();
        let names: Vec<LockName> = self.state.locks.keys().cloned().collect();
        for name in names {
            self.trim_history(&name, limits::RECORD_HISTORY_MAX);
        }
        let Machine { state, extensions, format, .. } = self;
        state.requests.keep_last(ENDED_IDS_KEPT_MAX);
        state.ended_leases.keep_last(ENDED_IDS_KEPT_MAX);
        state.ended_sessions = Default::default();
        state.idle.clear();
        let (now, wall) = (state.now, state.wall);
        (state.now, state.wall) = (Time::ZERO, WallTime::default());
        let body = encode_record(*format, state, extensions);
        (state.now, state.wall) = (now, wall);
        body
    }

    /// All tickets, granted and waiting, and all upgrades.
    pub fn tickets(&self) -> impl Iterator<Item = TicketId> + '_ {
        self.state.tickets.keys().chain(self.state.upgrades.keys()).copied()
    }

    /// The sessions of all tickets.
    pub fn sessions_named(&self) -> BTreeSet<SessionId> {
        self.state.tickets.values().filter_map(|ticket| ticket.session()).collect()
    }

    /// Attaches a live session as of machine time `now`, so that commands can use it and its tickets stay. All
    /// sessions of tickets must be attached before the first batch.
    pub fn attach_session(&mut self, attached: &AttachedSession, now: Time) {
        let AttachedSession { id, secret, ref key, ttl, expires_in } = *attached;
        let mut session = Session {
            secret,
            key: key.clone(),
            note: None,
            ttl,
            last_seen: now,
            expires_at: now + expires_in.max(Duration::from_micros(1)),
            tickets: BTreeSet::new(),
            lost: Default::default(),
            sequences: Default::default(),
            request: None,
            held: 0,
            waiting: Default::default(),
        };
        let tickets = self.state.tickets.iter();
        for (ticket_id, ticket) in tickets.filter(|(_, ticket)| ticket.session() == Some(id)) {
            session.add_ticket(*ticket_id, ticket);
        }
        self.state.sessions.insert(id, session);
        self.index.usage.entry(key.clone()).or_default().sessions += 1;
    }

    /// Attaches a session that has ended, until [`Machine::end_attached_session`] is called. Its waiting
    /// requests are not granted any more.
    pub fn attach_ended_session(&mut self, attached: &AttachedSession, now: Time) {
        self.attach_session(attached, now);
        if let Some(session) = self.state.sessions.get_mut(&attached.id) {
            session.expires_at = now;
        }
    }

    /// The leases with which the request's owner holds the lock or waits for it.
    pub fn leases_of_owner(&self, request: &Acquire) -> impl Iterator<Item = LeaseKey> + '_ {
        let owner = owner_key_of(request, &owner_name(request));
        let owned = owner.and_then(|owner| self.index.owners.get(&owner)).into_iter();
        let tickets = owned.flat_map(|owned| owned.held.iter().chain(owned.waiting.iter()));
        tickets.filter_map(|ticket| self.lease_of(ticket))
    }

    /// Restores the request numbers that a session has used in this record. Requests with these numbers have
    /// ended.
    pub fn restore_sequences(&mut self, id: SessionId, numbers: Sequences) {
        if let Some(session) = self.state.sessions.get_mut(&id) {
            session.sequences = numbers;
        }
    }

    /// Permits a request number again. The caller knows that the request is not a late copy of an ended one.
    pub fn forget_sequence(&mut self, id: SessionId, request: &RequestId) {
        if let Some(number) = request.sequence()
            && let Some(session) = self.state.sessions.get_mut(&id)
        {
            session.sequences.remove(number);
        }
    }

    /// The request numbers that an attached session has used in this record.
    pub fn sequences_of(&self, id: SessionId) -> Option<&Sequences> {
        self.state.sessions.get(&id).map(|session| &session.sequences)
    }

    /// Ends an attached session with its tickets. The outcomes and changes are part of the next batch.
    pub fn end_attached_session(&mut self, id: SessionId, end: &SessionEnd) {
        if self.state.sessions.contains_key(&id) {
            self.close_session(id, end);
        }
    }

    fn detach_sessions(&mut self) {
        for session in std::mem::take(&mut self.state.sessions).into_values() {
            if let Some(usage) = self.index.usage.get_mut(&session.key) {
                usage.sessions -= 1;
                if *usage == Usage::default() {
                    self.index.usage.remove(&session.key);
                }
            }
        }
    }

    /// All deadlines in the record. A renewal always changes the time of its deadline, so other servers can
    /// recognise it.
    pub fn deadlines(&self) -> Vec<(Deadline, Time)> {
        let mut deadlines = Vec::new();
        for (&id, ticket) in self.state.tickets.iter() {
            match ticket.life {
                TicketLife::Own { expires_at, .. } if ticket.is_granted() => {
                    deadlines.push((Deadline::Grant(id), expires_at));
                }
                _ => {}
            }
            let grace_until = ticket.grace_until().filter(|at| *at != PASSED_OVER);
            deadlines.extend(grace_until.map(|at| (Deadline::Grace(id), at)));
            deadlines.extend(ticket.wait_until().map(|at| (Deadline::Wait(id), at)));
        }
        for (&id, upgrade) in &self.state.upgrades {
            deadlines.extend(upgrade.grace_until.map(|at| (Deadline::Grace(id), at)));
            deadlines.push((Deadline::Wait(id), upgrade.wait_until));
        }
        let opens = self.state.locks.values().map(Lock::opens_at);
        let shut = opens.filter(|at| *at > self.state.now);
        deadlines.extend(shut.map(|at| (Deadline::Opens, at)));
        deadlines
    }

    /// How often a grant of the record was shortened. After that, a renewal can give a deadline a time that it had
    /// before, so equal times mean the same deadline only while this number is the same.
    pub fn shortenings(&self) -> u64 {
        self.extensions.shortenings
    }

    /// Advances the machine time for a reader, without ending what is due. Do not write the record afterwards.
    pub fn set_read_time(&mut self, now: Time) {
        self.state.now = self.state.now.max(now);
    }

    /// Moves a deadline to the current time, because a server has seen it unchanged for long enough. It takes
    /// effect with the next batch.
    pub fn force_deadline(&mut self, deadline: Deadline) {
        let now = self.state.now;
        match deadline {
            Deadline::Grant(id) => self.expire_now(id),
            Deadline::Grace(id) if self.has_ticket(id) => self.set_grace(id, Some(now)),
            Deadline::Wait(id) => self.time_out_now(id),
            Deadline::Grace(_) => {}
            Deadline::Opens => self.end_all_delays(),
        }
    }

    /// Removes a ticket as if its request had never arrived. The request can be sent again.
    pub fn undo(&mut self, ticket: TicketId) {
        let Some(found) = self.state.tickets.get(&ticket) else { return };
        if found.depth > 1 {
            let first = found.cold.as_ref().and_then(|cold| cold.requests.first().copied());
            self.cancel_level(ticket, first);
            first.into_iter().for_each(|request| self.state.requests.erase(&request));
            return;
        }
        let requests = found.cold.as_ref().map(|cold| cold.requests.clone()).unwrap_or_default();
        let text = found.cold.as_ref().and_then(|cold| cold.request.as_ref());
        let number = text.and_then(|text| Self::number_of(found.session(), text));
        let granted = found.is_granted();
        if let Some(cold) = &mut self.ticket_mut(ticket).cold {
            (cold.at_least, cold.lock_delay) = (Duration::ZERO, Duration::ZERO);
        }
        if !granted {
            let finished =
                Refusal::RequestFinished { ended: Ended::Cancelled, token: None, force: None };
            self.settle(ticket, Settled::Refused(Box::new(finished)));
        }
        let ended = if granted { Ended::Released } else { Ended::Cancelled };
        self.end_and_grant_next(ticket, ended, Attribution::default());
        for request in requests {
            self.state.requests.erase(&request);
        }
        if let Some((session, number)) = number
            && let Some(session) = self.state.sessions.get_mut(&session)
        {
            session.sequences.remove(number);
        }
    }

    /// Extends the grace period of a ticket, because a client waits for its result.
    pub fn extend_grace(&mut self, ticket: TicketId, until: Time) {
        if self.has_ticket(ticket) {
            self.set_grace(ticket, Some(until));
        }
    }

    /// A client waits for this ticket at this server. The ticket is not absent any more, even if another
    /// server has marked it so.
    pub fn mark_present(&mut self, ticket: TicketId) {
        if self.is_absent(ticket) {
            self.client_returned(ticket);
        }
    }

    fn has_ticket(&self, id: TicketId) -> bool {
        self.state.tickets.contains_key(&id) || self.state.upgrades.contains_key(&id)
    }

    fn expire_now(&mut self, id: TicketId) {
        let now = self.state.now;
        let Some(ticket) = self.state.tickets.get_mut(&id) else { return };
        if !ticket.is_granted() {
            return;
        }
        let TicketLife::Own { expires_at, .. } = &mut ticket.life else { return };
        let before = std::mem::replace(expires_at, now);
        self.index.deadlines.remove(before, Due::Grant(id));
        self.index.deadlines.add(now, Due::Grant(id));
    }

    fn time_out_now(&mut self, id: TicketId) {
        let now = self.state.now;
        let until = match self.state.upgrades.get_mut(&id) {
            Some(upgrade) => Some(&mut upgrade.wait_until),
            None => {
                let cold = self.state.tickets.get_mut(&id).and_then(|t| t.cold.as_mut());
                cold.and_then(|cold| cold.wait_until.as_mut())
            }
        };
        let Some(until) = until else { return };
        let before = std::mem::replace(until, now);
        self.index.deadlines.remove(before, Due::Wait(id));
        self.index.deadlines.add(now, Due::Wait(id));
    }

    fn end_all_delays(&mut self) {
        let now = self.state.now;
        let names: Vec<LockName> = self.state.locks.keys().cloned().collect();
        for name in names {
            let lock = self.lock_mut(&name);
            let before = lock.opens_at();
            if before > now {
                lock.set_opens_at(now);
                let due = NamedDeadline::LockOpens(name);
                self.index.deadlines.remove_named(before, due.clone());
                self.index.deadlines.add_named(now, due);
            }
        }
    }

    /// Whether the lock has no holder, no waiter and no delay.
    pub fn is_unused(&self) -> bool {
        self.state.tickets.first().is_none()
            && self.state.locks.values().all(|lock| lock.opens_at() <= self.state.now)
    }

    /// The number of the latest token.
    pub fn tokens_used(&self) -> u64 {
        self.state.grants
    }

    /// Raises tokens and revisions to at least `floor`, after a backup of the database was restored.
    pub fn raise_floor(&mut self, floor: u64) {
        self.state.grants = self.state.grants.max(floor);
        self.state.revision = self.state.revision.max(floor);
    }

    /// Whether a ticket is granted; `None` if it has ended.
    pub fn is_granted(&self, ticket: TicketId) -> Option<bool> {
        if self.state.upgrades.contains_key(&ticket) {
            return Some(false);
        }
        self.state.tickets.get(&ticket).map(|ticket| ticket.is_granted())
    }

    /// Number of grants and of waiting requests of a session.
    pub fn tickets_of_session(&self, id: SessionId) -> (usize, usize) {
        let tickets = self.state.tickets.values().filter(|ticket| ticket.session() == Some(id));
        tickets.fold((0, 0), |(grants, waiters), ticket| match ticket.is_granted() {
            true => (grants + 1, waiters),
            false => (grants, waiters + 1),
        })
    }

    /// The grants of an attached session that an operator asked to release.
    pub fn recalled_in(&self, id: SessionId) -> Vec<RecalledGrant> {
        if self.state.sessions.contains_key(&id) { self.recalled_of(id) } else { vec![] }
    }

    /// Whether an operator asked to release a grant.
    pub fn has_recalls(&self) -> bool {
        let extras = self.state.tickets.values().filter_map(|ticket| ticket.cold.as_ref());
        extras.into_iter().any(|cold| !cold.recalls.is_empty())
    }

    /// All known leases, current and ended.
    pub fn leases(&self) -> impl Iterator<Item = LeaseKey> + '_ {
        let live = self.state.tickets.values().map(|ticket| lease_key(&ticket.lease.hash()));
        live.chain(self.state.ended_leases.keys())
    }

    /// The lease of a ticket.
    pub fn lease_of(&self, ticket: TicketId) -> Option<LeaseKey> {
        self.state.tickets.get(&ticket).map(|ticket| lease_key(&ticket.lease.hash()))
    }

    /// The [`Participant::owner_hash`] of the owner of a lease; `None` for an owner with only one ticket.
    pub fn owner_hash_of_lease(&self, hash: &[u8; 32]) -> Option<RequestKey> {
        Some(self.ticket(self.ticket_of_lease(hash)?).persistent_owner()?.owner_hash())
    }

    /// The session of a lease, if it belongs to one.
    pub fn session_of_lease(&self, hash: &[u8; 32]) -> Option<SessionId> {
        self.ticket_of_lease(hash).and_then(|id| self.ticket(id).session())
    }

    /// The owners that can have tickets of other locks, too.
    pub fn participants(&self) -> Vec<Participant> {
        let upgrades = self.state.upgrades.values().map(|upgrade| (upgrade.ticket, false));
        let tickets = self.state.tickets.iter().map(|(id, ticket)| (*id, ticket.is_granted()));
        let party = |(id, holds): (TicketId, bool)| {
            let ticket = self.ticket(id);
            Some(Participant {
                owner_hash: ticket.persistent_owner()?.owner_hash(),
                holds,
                owner: ticket.display_owner(id),
                session: ticket.session(),
                note: ticket.note.clone(),
                is_standby: self.is_standby(id),
            })
        };
        tickets.chain(upgrades).filter_map(party).collect()
    }

    /// The [`Participant::owner_hash`] and the session of the holder with this token.
    pub fn owner_of_holder(
        &self,
        name: &LockName,
        token: Token,
    ) -> Option<(RequestKey, Option<SessionId>)> {
        let id = self.ticket_of_token(name, token)?;
        Some((self.ticket(id).owner_key(id).owner_hash(), self.ticket(id).session()))
    }

    /// Whether a scheduled job has held the lock.
    pub fn has_job(&self) -> bool {
        !self.index.job_locks.is_empty()
    }

    /// What each API key holds and waits for in this record.
    pub fn usages(&self) -> impl Iterator<Item = (&KeyName, &Usage)> {
        self.index.usage.iter()
    }

    /// Marks the grant that a request or upgrade waited for as delivered. Its TTL starts now. `None` if the
    /// request still waits or has ended.
    pub fn collect(&mut self, ticket: TicketId) -> Option<Granted> {
        let id = self.grant_of(ticket)?;
        self.set_grace(id, None);
        self.restart_record_ttl(id);
        Some(self.granted(id))
    }

    fn grant_of(&self, ticket: TicketId) -> Option<TicketId> {
        match self.state.tickets.get(&ticket) {
            Some(found) => found.is_granted().then_some(ticket),
            None => {
                let upgraded = |id: &TicketId| {
                    let cold = self.ticket(*id).cold.as_ref();
                    cold.is_some_and(|cold| cold.upgraded.iter().any(|(_, by)| *by == ticket))
                };
                self.state.tickets.keys().copied().find(upgraded)
            }
        }
    }

    /// Starts the TTL of a grant again when it is returned again. One server does not know what time another
    /// one promised, so it makes a new promise.
    pub(super) fn restart_record_ttl(&mut self, id: TicketId) {
        if let TicketLife::Own { ttl, .. } = self.ticket(id).life
            && self.mode == Mode::SingleRecord
        {
            self.extend_grant(id, ttl.get());
        }
    }

    /// The refusal of a request or upgrade that waited for as long as it allowed.
    pub fn timed_out(&self) -> Refusal {
        let name = self.state.locks.keys().next();
        Refusal::TimedOut(name.map(|name| self.held_by(name)).unwrap_or_default())
    }

    /// The refusal of a request that does not wait any more.
    pub fn how_ended(&self, request: &Acquire) -> Refusal {
        let names = || request.wants.iter().map(|want| &want.name);
        let ended = match &request.request {
            RequestName::Client(text) => {
                let key = request_key(&request.caller.key, request.life.session(), names(), text);
                self.state.requests.get(&key).map(|seen| seen.state)
            }
            RequestName::Unnamed => None,
        };
        match ended {
            Some(RequestState::Ended(Ended::TimedOut, _)) => {
                Refusal::TimedOut(names().next().map(|name| self.held_by(name)).unwrap_or_default())
            }
            Some(RequestState::Ended(ended, token)) => self.finished(ended, token, names()),
            _ => Refusal::RequestFinished { ended: Ended::Over, token: None, force: None },
        }
    }
}
