//! Sessions. A session lives while its client keeps it alive. Everything that it holds and waits for ends with
//! it.

use std::collections::VecDeque;

use super::checks::{RuleResult, check_ttl, limit, refuse};
use super::state::deadlines::Due;
use super::state::requests::{RequestRecord, RequestState};
use super::state::session::Session;
use super::{Attribution, Machine};
use crate::answer::{
    Answer, Ended, KeptAlive, OperatorAction, RecalledGrant, Refusal, SessionEnd, SessionEnded,
    SessionOpened,
};
use crate::caller::Caller;
use crate::change::{Change, Settled};
use crate::command::{EndSession, EndedBy, NameScope, OpenSession, RequestName};
use crate::id::{RequestKey, Revision, SessionHandle, SessionId, TicketId};
use crate::limits;
use crate::text::KeyName;

impl Machine {
    /// Checks the handle of a session. The error says how the session ended.
    pub fn verify_session(&self, handle: &SessionHandle) -> Result<(), SessionEnd> {
        match self.state.sessions.get(&handle.id) {
            Some(session) if session.secret == handle.secret => Ok(()),
            Some(_) => Err(SessionEnd::Unknown),
            None => Err(self.state.ended_sessions.get(handle.id)),
        }
    }

    /// Whether a session is open.
    pub fn has_session(&self, id: SessionId) -> bool {
        self.state.sessions.contains_key(&id)
    }

    pub(super) fn open_session(&mut self, open: &OpenSession) -> RuleResult<Answer> {
        check_ttl(open.ttl)?;
        let request = open_key(open);
        if let Some(key) = &request
            && let Some(seen) = self.state.requests.get(key).copied()
        {
            return self.repeat_open(seen, open);
        }
        self.check_session_bounds(&open.caller, request.is_some())?;
        Ok(Answer::Opened(self.start_session(open, request)))
    }

    fn repeat_open(&self, seen: RequestRecord, open: &OpenSession) -> RuleResult<Answer> {
        if seen.fingerprint != fingerprint_of(open) {
            return refuse(Refusal::RequestIdReused);
        }
        match seen.state {
            RequestState::Session(id) => Ok(Answer::Opened(self.opened(id))),
            RequestState::Ended(ended, _) => {
                refuse(Refusal::RequestFinished { ended, token: None, force: None })
            }
            RequestState::Ticket(_) => refuse(Refusal::RequestIdReused),
        }
    }

    fn check_session_bounds(&self, caller: &Caller, has_request_id: bool) -> RuleResult<()> {
        let open = match self.format.has_room_for_redis_port() {
            true if caller.key == KeyName::of_redis_port() => return Ok(()),
            true => self.session_count(),
            false => self.state.sessions.len(),
        };
        if open >= limits::SESSIONS_MAX {
            return refuse(limit("sessions", limits::SESSIONS_MAX as u64));
        }
        if has_request_id && let Some(full) = self.state.requests.limit_reached_by(&caller.key) {
            return refuse(full);
        }
        let max = caller.quota.as_ref().and_then(|quota| quota.sessions_max);
        match max {
            Some(max) if self.usage(&caller.key).sessions >= max => {
                refuse(limit("sessions", u64::from(max)))
            }
            _ => Ok(()),
        }
    }

    fn start_session(&mut self, open: &OpenSession, request: Option<RequestKey>) -> SessionOpened {
        let now = self.state.now;
        self.state.sessions_made += 1;
        let id = SessionId((self.state.epoch << limits::TOKEN_BITS) + self.state.sessions_made);
        let session = Session {
            secret: open.secret,
            key: open.caller.key.clone(),
            note: open.note.clone(),
            ttl: open.ttl,
            last_seen: now,
            expires_at: now + open.ttl,
            tickets: Default::default(),
            lost: VecDeque::new(),
            sequences: Default::default(),
            request,
            held: 0,
            waiting: Default::default(),
            released: VecDeque::new(),
        };
        self.state.sessions.insert(id, session);
        self.index_session(id);
        if let Some(key) = request {
            let remembered = RequestRecord {
                fingerprint: fingerprint_of(open),
                state: RequestState::Session(id),
                numbered: false,
            };
            self.state.requests.insert(key, remembered);
        }
        self.opened(id)
    }

    pub(super) fn index_session(&mut self, id: SessionId) {
        let session = &self.state.sessions[&id];
        self.index.deadlines.add(session.expires_at, Due::Session(id));
        self.index.usage.entry(session.key.clone()).or_default().sessions += 1;
    }

    fn opened(&self, id: SessionId) -> SessionOpened {
        let session = &self.state.sessions[&id];
        SessionOpened {
            session: SessionHandle { id, secret: session.secret },
            ttl: session.ttl,
            expires_in: session.expires_at.since(self.state.now),
        }
    }

    pub(super) fn keep_alive(&mut self, handle: &SessionHandle) -> RuleResult<Answer> {
        self.check_session(handle)?;
        let (ttl, _) = self.extend_session(handle.id);
        let now = self.state.now;
        let session = self.state.sessions.get_mut(&handle.id).expect("a checked session is alive");
        // Losses are reported for two TTLs, in case a response is lost. The client knows the tokens, so it
        // recognises repetitions.
        while session.lost.front().is_some_and(|(at, _)| now.since(*at) > ttl * 2) {
            session.lost.pop_front();
        }
        let lost = session.lost.iter().map(|(_, lost)| lost.clone()).collect();
        let recalled = self.recalled_of(handle.id);
        Ok(Answer::KeptAlive(KeptAlive { ttl, expires_in: ttl, lost, recalled }))
    }

    pub(super) fn recalled_of(&self, id: SessionId) -> Vec<RecalledGrant> {
        let mut recalled = Vec::new();
        for ticket_id in &self.state.sessions[&id].tickets {
            for part in self.ticket(*ticket_id).parts.as_slice() {
                let Some(recall) = self.recall_of_lock(*ticket_id, &part.name) else { continue };
                let (name, token) = (part.name.clone(), part.token);
                recalled.push(RecalledGrant { name, token, recall });
            }
        }
        recalled
    }

    pub(super) fn end_session(&mut self, end: &EndSession) -> RuleResult<Answer> {
        let nothing = Answer::SessionEnded(SessionEnded { released: 0, cancelled: 0, rows: 0 });
        if !self.is_permitted_to_end(end) {
            return refuse(Refusal::OutOfScope);
        }
        let Some(session) = self.state.sessions.get(&end.id) else {
            // Ending a session again succeeds.
            return match self.state.ended_sessions.get(end.id) {
                SessionEnd::Unknown => refuse(Refusal::NotFound { what: "session" }),
                _ => Ok(nothing),
            };
        };
        let ended = match &end.by {
            EndedBy::Itself(secret) if *secret != session.secret => {
                return refuse(Refusal::NotFound { what: "session" });
            }
            EndedBy::Itself(_) => self.close_session(end.id, &SessionEnd::Closed),
            EndedBy::Operator { reason, .. } => {
                let force = OperatorAction { by: end.caller.key.clone(), reason: reason.clone() };
                self.close_session(end.id, &SessionEnd::Broken(force))
            }
        };
        Ok(Answer::SessionEnded(ended))
    }

    /// An operator with prefixes can end only sessions whose locks are all in scope. A session without any
    /// locks must have the operator's own API key, because its id may be a guess. The refusal does not reveal
    /// whether the session exists.
    fn is_permitted_to_end(&self, end: &EndSession) -> bool {
        let EndedBy::Operator { scope, .. } = &end.by else { return true };
        if *scope == NameScope::All {
            return true;
        }
        self.state.sessions.get(&end.id).is_some_and(|session| {
            let is_seen = session.key == end.caller.key || !session.tickets.is_empty();
            is_seen && self.is_in_scope(scope, &session.tickets)
        })
    }

    /// Ends a session with its grants, waiting requests and rows.
    pub(super) fn close_session(&mut self, id: SessionId, end: &SessionEnd) -> SessionEnded {
        let (ended, attribution) = match end {
            SessionEnd::Closed => (Ended::Released, Attribution::default()),
            SessionEnd::Broken(force) => (Ended::SessionEnded, Attribution::of(force)),
            SessionEnd::Expired | SessionEnd::Unknown => {
                (Ended::SessionEnded, Attribution::default())
            }
        };
        self.refuse_waits_of(id, &Refusal::SessionEnded(end.clone()));
        let (released, cancelled) = self.end_tickets_of(id, ended, attribution);
        let rows = self.delete_rows_of(id);
        let session =
            self.state.sessions.remove(&id).expect("the caller checked that the session is open");
        self.index.deadlines.remove(session.expires_at, Due::Session(id));
        if let Some(usage) = self.index.usage.get_mut(&session.key) {
            usage.sessions -= 1;
            if *usage == crate::Usage::default() {
                self.index.usage.remove(&session.key);
            }
        }
        if let Some(key) = session.request {
            let now = self.state.now;
            self.state.requests.end(key, Ended::SessionEnded, None, now, &session.key);
        }
        self.state.ended_sessions.remember(id, end.clone());
        self.state.revision += 1;
        self.applied.changes.push(Change::SessionEnded {
            revision: Revision(self.state.revision),
            id,
            reason: end.clone(),
        });
        SessionEnded { released, cancelled, rows }
    }

    /// Refuses all waiting requests of a session.
    pub(super) fn refuse_waits_of(&mut self, id: SessionId, refusal: &Refusal) {
        for ticket in self.tickets_of(id) {
            if !self.ticket(ticket).is_granted() {
                self.settle(ticket, Settled::Refused(Box::new(refusal.clone())));
            }
        }
    }

    fn tickets_of(&self, id: SessionId) -> Vec<TicketId> {
        self.state.sessions[&id].tickets.iter().copied().collect()
    }

    /// Ends all tickets of a session and grants the locks to the next waiters. Returns the number of grants
    /// and of waiting requests.
    pub(super) fn end_tickets_of(
        &mut self,
        id: SessionId,
        ended: Ended,
        attribution: Attribution<'_>,
    ) -> (usize, usize) {
        let (mut released, mut cancelled) = (0, 0);
        let mut names = Vec::new();
        for ticket in self.tickets_of(id) {
            match self.ticket(ticket).is_granted() {
                true => released += 1,
                false => cancelled += 1,
            }
            names.append(&mut self.end(ticket, ended, attribution));
        }
        names.sort();
        names.dedup();
        self.grant_waiters(names);
        (released, cancelled)
    }
}

pub(super) fn open_key(open: &OpenSession) -> Option<RequestKey> {
    let RequestName::Client(text) = &open.request else { return None };
    Some(RequestKey::of(&[
        b"open session",
        open.caller.key.as_str().as_bytes(),
        text.as_str().as_bytes(),
    ]))
}

fn fingerprint_of(open: &OpenSession) -> u64 {
    RequestKey::of(&[b"session body", &open.ttl.as_micros().to_le_bytes()]).short()
}
