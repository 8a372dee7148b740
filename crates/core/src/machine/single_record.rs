//! A machine with only one lock, for a backend that stores each lock as one record in a database.
//!
//! The backend loads the record with [`Machine::load`], executes commands as usual, and writes the result of
//! [`Machine::save`]. The rules are the same, with these differences:
//!
//! - Sessions have records of their own. The backend attaches them while the lock's record is open.
//! - Servers have no common clock. Each measures how long it has seen a deadline unchanged, and reports it
//!   with [`Machine::force_deadline`] when the time is over.
//! - The record keeps less history, because each write writes all of it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::acquire::{owner_key_of, owner_name};
use super::record::Deadline;
use super::state::State;
use super::state::deadlines::{Due, NamedDeadline};
use super::state::requests::{RequestState, request_key};
use super::state::sequences::Sequences;
use super::state::session::Session;
use super::state::ticket::{OwnerKey, TicketLife};
use super::{Attribution, Machine, Mode};
use crate::answer::{Ended, Granted, RecalledGrant, Refusal, SessionEnd};
use crate::change::Settled;
use crate::command::{Acquire, RequestName};
use crate::id::{LeaseKey, LeaseRecord, RequestKey, SessionId, SessionSecret, TicketId, lease_key};
use crate::limits;
use crate::stored::format::FormatVersion;
use crate::stored::state::{BadSnapshot, Content, decode_record, encode_record};
use crate::text::{KeyName, LockName, RequestId};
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

impl Acquire {
    /// The [`RecordTicket::owner_hash`](crate::RecordTicket::owner_hash) of the request's owner; `None` for a new owner.
    pub fn owner_hash(&self) -> Option<RequestKey> {
        owner_key_of(self, &owner_name(self)).map(|owner| owner.owner_hash())
    }
}

impl OwnerKey {
    pub(super) fn owner_hash(&self) -> RequestKey {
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

    /// Reads a record in one piece, as the versions before [`FormatVersion::PAGES`] store it. `now` is the machine time at
    /// which it was written.
    pub fn open(now: Time, body: &[u8]) -> Result<Self, BadSnapshot> {
        let Content { format, state, extensions, .. } = decode_record(body)?;
        let mode = Mode::SingleRecord;
        let mut machine = Machine { mode, format, state, extensions, ..Machine::default() };
        machine.state.now = now;
        machine.build_indexes();
        for (id, ticket) in machine.state.tickets.clone().iter() {
            if let Some(session) = ticket.session() {
                machine.session_beside_record(session, &ticket.key).add_ticket(*id, ticket);
            }
        }
        Ok(machine)
    }

    /// The record in one piece, without the time. No backend stores this form: the pins of the rules hash it.
    pub fn close(&mut self) -> Vec<u8> {
        self.detach_sessions(|_| true);
        self.trim_record();
        let Machine { state, extensions, format, .. } = self;
        let (now, wall) = (state.now, state.wall);
        (state.now, state.wall) = (Time::ZERO, WallTime::default());
        let body = encode_record(*format, state, extensions);
        (state.now, state.wall) = (now, wall);
        body
    }

    /// Removes what a record does not keep.
    pub(super) fn trim_record(&mut self) {
        let names: Vec<LockName> = self.state.locks.keys().cloned().collect();
        for name in names {
            self.trim_history(&name, limits::RECORD_HISTORY_MAX);
        }
        self.state.requests.keep_last(ENDED_IDS_KEPT_MAX);
        self.state.ended_leases.keep_last(ENDED_IDS_KEPT_MAX);
        self.state.ended_sessions = Default::default();
        self.state.idle.clear();
    }

    /// Attaches a live session as of machine time `now`, so that commands can use it and its tickets stay.
    /// Results about the tickets of a session that is not attached have wrong times.
    pub fn attach_session(&mut self, attached: &AttachedSession, now: Time) {
        let AttachedSession { id, secret, ref key, ttl, expires_in } = *attached;
        let session = self.session_beside_record(id, key);
        (session.secret, session.ttl, session.last_seen) = (secret, ttl, now);
        session.expires_at = now + expires_in.max(Duration::from_micros(1));
    }

    /// The entry of a session. It counts as alive until it is attached.
    pub(super) fn session_beside_record(&mut self, id: SessionId, key: &KeyName) -> &mut Session {
        self.state.sessions.entry(id).or_insert_with(|| {
            self.index.usage.entry(key.clone()).or_default().sessions += 1;
            Session {
                secret: SessionSecret::from_random([0; 32]),
                key: key.clone(),
                note: None,
                ttl: Duration::ZERO,
                last_seen: Time::ZERO,
                expires_at: Time::MAX,
                tickets: BTreeSet::new(),
                lost: Default::default(),
                sequences: Default::default(),
                request: None,
                held: 0,
                waiting: Default::default(),
                released: Default::default(),
            }
        })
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

    /// The request numbers that attached sessions have used in this record.
    pub fn sequences(&self) -> impl Iterator<Item = (SessionId, &Sequences)> {
        let all = self.state.sessions.iter().map(|(id, session)| (*id, &session.sequences));
        all.filter(|(_, used)| !used.is_empty())
    }

    /// Grants the lock to its next waiters. That changes something only if the record has lost tickets.
    pub fn resume_queue(&mut self) {
        self.grant_waiters(self.index.waited_locks.clone());
    }

    /// Ends an attached session with its tickets. The outcomes and changes are part of the next batch.
    pub fn end_attached_session(&mut self, id: SessionId, end: &SessionEnd) {
        if self.state.sessions.contains_key(&id) {
            self.close_session(id, end);
        }
    }

    pub(super) fn detach_sessions(&mut self, select: impl Fn(&mut Session) -> bool) {
        for (_, session) in self.state.sessions.extract_if(.., |_, session| select(session)) {
            if let Some(usage) = self.index.usage.get_mut(&session.key) {
                usage.sessions -= 1;
                if *usage == Usage::default() {
                    self.index.usage.remove(&session.key);
                }
            }
        }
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
            Deadline::Grant(id) => self.set_expiry(id, now),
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

    /// Like [`Self::undo`], but the number of a request that has waited stays used. Its client may have been told that it
    /// waits, and a comparison would report a lost write.
    pub fn undo_part(&mut self, id: TicketId) {
        let Some(ticket) = self.state.tickets.get(&id) else { return };
        let has_waited = !ticket.is_granted() || !ticket.waited(self.state.now).is_zero();
        let number = ticket.session().zip(ticket.request_number(None)).filter(|_| has_waited);
        self.undo(id);
        self.mark_number_used(number);
    }

    /// Cancels a ticket or upgrade if it still waits. The request is remembered, as in [`Self::undo_part`].
    pub fn cancel_wait(&mut self, id: TicketId) {
        if self.is_granted(id) == Some(false) {
            self.abandon(id);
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

    pub(super) fn set_expiry(&mut self, id: TicketId, at: Time) {
        self.mark_changed(id);
        let Some(ticket) = self.state.tickets.get_mut(&id) else { return };
        if !ticket.is_granted() {
            return;
        }
        let TicketLife::Own { expires_at, .. } = &mut ticket.life else { return };
        let before = std::mem::replace(expires_at, at);
        self.index.deadlines.remove(before, Due::Grant(id));
        self.index.deadlines.add(at, Due::Grant(id));
    }

    fn time_out_now(&mut self, id: TicketId) {
        self.mark_changed(id);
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

    /// Whether a ticket is granted; `None` if it has ended.
    pub fn is_granted(&self, ticket: TicketId) -> Option<bool> {
        if self.state.upgrades.contains_key(&ticket) {
            return Some(false);
        }
        self.state.tickets.get(&ticket).map(|ticket| ticket.is_granted())
    }

    /// The grants of an attached session that an operator asked to release.
    pub fn recalled_in(&self, id: SessionId) -> Vec<RecalledGrant> {
        if self.state.sessions.contains_key(&id) { self.recalled_of(id) } else { vec![] }
    }

    /// The lease of a ticket.
    pub fn lease_of(&self, ticket: TicketId) -> Option<LeaseKey> {
        self.state.tickets.get(&ticket).map(|ticket| lease_key(&ticket.lease.hash()))
    }

    /// The lease of a request or of the grant that an upgrade converts, while it waits and after its grant.
    pub fn lease_of_waiter(&self, ticket: TicketId) -> Option<LeaseRecord> {
        let converted = self.state.upgrades.get(&ticket).map(|upgrade| upgrade.ticket);
        let id = converted.or_else(|| self.grant_of(ticket)).unwrap_or(ticket);
        self.state.tickets.get(&id).map(|found| found.lease)
    }

    /// Until the next [`Machine::save`], these tickets end without a delay: their requests still wait for other locks.
    pub fn set_undelivered(&mut self, tickets: BTreeSet<TicketId>) {
        self.loaded.undelivered = tickets;
    }

    /// The request of an undelivered ticket has all its locks now, so its `at_least` counts from here.
    pub fn deliver(&mut self, id: TicketId) {
        let held_for = self.ticket(id).held_for(self.state.now);
        if self.loaded.undelivered.remove(&id)
            && let Some(cold) = &mut self.ticket_mut(id).cold
            && !cold.at_least.is_zero()
        {
            cold.at_least += held_for;
        }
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
        match self.state_of_request(request) {
            Some(RequestState::Ended(Ended::TimedOut, _)) => {
                Refusal::TimedOut(names().next().map(|name| self.held_by(name)).unwrap_or_default())
            }
            Some(RequestState::Ended(ended, token)) => self.finished(ended, token, names()),
            // Its earlier ticket was restored, which a repetition finds.
            Some(RequestState::Ticket(_)) => Refusal::Superseded,
            _ => Refusal::RequestFinished { ended: Ended::Over, token: None, force: None },
        }
    }

    /// The ticket that a request has made, if it still exists.
    pub fn ticket_of_request(&self, request: &Acquire) -> Option<TicketId> {
        let RequestState::Ticket(id) = self.state_of_request(request)? else { return None };
        Some(id)
    }

    fn state_of_request(&self, request: &Acquire) -> Option<RequestState> {
        let RequestName::Client(text) = &request.request else { return None };
        let names = request.wants.iter().map(|want| &want.name);
        let key = request_key(&request.caller.key, request.life.session(), names, text);
        Some(self.state.requests.get(&key)?.state)
    }
}
