//! Retries of requests. A request with a known id is not executed again: it returns the first result, or a
//! refusal after its end.

use super::checks::{RuleResult, refuse};
use super::state::lock::Lock;
use super::state::requests::{
    GENERATED_ID_PREFIX, RequestIdentity, RequestRecord, RequestState, generated_key, request_key,
};
use super::{Attribution, Machine};
use crate::answer::{Answer, Ended, Refusal};
use crate::command::{Acquire, HandOver, Life, RequestName};
use crate::id::{RequestKey, SessionId, TicketId, Token};
use crate::marks;
use crate::text::{KeyName, LockName, RequestId};

/// A request with an id that the client chose.
struct RequestLookup<'a> {
    by: &'a KeyName,
    session: Option<SessionId>,
    names: Vec<&'a LockName>,
    text: &'a RequestId,
    /// Hash of the other fields, which must be the same in a retry.
    fingerprint: u64,
}

impl Machine {
    /// The grant that an acquire or a hand-over has made, if it was for this one lock and without a session.
    pub fn find(&self, by: &KeyName, name: &LockName, text: &RequestId) -> Answer {
        let key = request_key(by, None, [name].into_iter(), text);
        Answer::Refused(Box::new(match self.state.requests.get(&key).map(|seen| seen.state) {
            Some(RequestState::Ticket(id)) if self.ticket(id).is_granted() => {
                return Answer::Granted(Box::new(self.granted(id)));
            }
            Some(RequestState::Ended(ended, token)) => self.finished(ended, token, [name]),
            _ => Refusal::Lost(self.lost(&[0; 32])),
        }))
    }

    /// Looks up the request id. Returns the answer to a retry, or the identity of a new request.
    pub(super) fn find_request(
        &mut self,
        request: &Acquire,
    ) -> RuleResult<Result<Answer, RequestIdentity>> {
        let RequestName::Client(text) = &request.request else {
            return Ok(Err(RequestIdentity::Unnamed));
        };
        if text.as_str().starts_with(GENERATED_ID_PREFIX) {
            return self.find_generated(request, text).map(Ok);
        }
        self.find_named(&RequestLookup {
            by: &request.caller.key,
            session: request.life.session(),
            names: request.wants.iter().map(|want| &want.name).collect(),
            text,
            fingerprint: fingerprint_of(request),
        })
    }

    /// Like [`Self::find_request`], for a hand-over.
    pub(super) fn find_hand_over(
        &mut self,
        hand_over: &HandOver,
    ) -> RuleResult<Result<Answer, RequestIdentity>> {
        let RequestName::Client(text) = &hand_over.request else {
            return Ok(Err(RequestIdentity::Unnamed));
        };
        if text.as_str().starts_with(GENERATED_ID_PREFIX) {
            return refuse(Refusal::RequestIdReused);
        }
        self.find_named(&RequestLookup {
            by: &hand_over.caller.key,
            session: hand_over.life.as_ref().and_then(Life::session),
            names: hand_over.name.iter().collect(),
            text,
            fingerprint: RequestKey::of(&[b"hand over", &hand_over.lease]).short(),
        })
    }

    fn find_named(
        &mut self,
        lookup: &RequestLookup<'_>,
    ) -> RuleResult<Result<Answer, RequestIdentity>> {
        let RequestLookup { by, session, ref names, text, fingerprint } = *lookup;
        let key = request_key(by, session, names.iter().copied(), text);
        if let Some(seen) = self.state.requests.get(&key).copied() {
            let cancelled_unseen =
                matches!(seen.state, RequestState::Ended(Ended::Cancelled, None));
            if seen.fingerprint != fingerprint && !cancelled_unseen {
                return refuse(Refusal::RequestIdReused);
            }
            let again = self.repeat_answer(seen.state, names)?;
            return Ok(Ok(again.with_request_id(text)));
        }
        let number = Self::number_of(session, text);
        if let Some((session, number)) = number
            && self
                .state
                .sessions
                .get(&session)
                .is_some_and(|session| session.sequences.contains(number))
        {
            return refuse(Refusal::RequestFinished {
                ended: Ended::Over,
                token: None,
                force: None,
            });
        }
        if number.is_none()
            && let Some(full) = self.state.requests.limit_reached_by(by)
        {
            return refuse(full);
        }
        Ok(Err(RequestIdentity::Client { key, fingerprint, text: text.clone(), number }))
    }

    /// The number in a request id of a session, if it has one.
    pub(super) fn number_of(
        session: Option<SessionId>,
        text: &RequestId,
    ) -> Option<(SessionId, u64)> {
        session.zip(text.sequence())
    }

    /// Answers a retry with a generated id. Such an id is known only while its ticket exists.
    fn find_generated(&mut self, request: &Acquire, text: &RequestId) -> RuleResult<Answer> {
        let same_names = |id: &TicketId| {
            let parts = self.ticket(*id).parts.as_slice();
            parts.len() == request.wants.len()
                && request.wants.iter().all(|want| parts.iter().any(|p| p.name == want.name))
        };
        match self.ticket_of_generated_id(text) {
            Some(id) if !same_names(&id) => refuse(Refusal::RequestIdReused),
            Some(id) => self.repeat_answer(RequestState::Ticket(id), &[]),
            None => {
                refuse(Refusal::RequestFinished { ended: Ended::Over, token: None, force: None })
            }
        }
    }

    /// The ticket with a generated id.
    pub(super) fn ticket_of_generated_id(&self, text: &RequestId) -> Option<TicketId> {
        let number = text.as_str().strip_prefix(GENERATED_ID_PREFIX)?.split_once('-')?.0;
        let id = TicketId(number.parse().ok()?);
        let ticket = self.state.tickets.get(&id)?;
        let lives = ticket.cold.as_ref().is_none_or(|cold| {
            let requests = &cold.requests;
            cold.request.is_none() && (requests.is_empty() || requests.contains(&generated_key(id)))
        });
        (lives && self.request_id(id) == *text).then_some(id)
    }

    /// Answers a retry with the current state of its request. The client is connected again.
    fn repeat_answer(&mut self, state: RequestState, names: &[&LockName]) -> RuleResult<Answer> {
        match state {
            RequestState::Ended(ended, token) => {
                refuse(self.finished(ended, token, names.iter().copied()))
            }
            RequestState::Session(_) => refuse(Refusal::RequestIdReused),
            RequestState::Ticket(id) => {
                self.client_returned(id);
                if self.ticket(id).is_granted() {
                    self.restart_record_ttl(id);
                    return Ok(Answer::Granted(Box::new(self.granted(id))));
                }
                Ok(Answer::Queued(self.queued(id)))
            }
        }
    }

    /// The refusal of a request that has ended. The operator who ended it is looked up in the history of the
    /// locks, if it goes back far enough.
    pub(super) fn finished<'a>(
        &self,
        ended: Ended,
        token: Option<Token>,
        names: impl IntoIterator<Item = &'a LockName>,
    ) -> Refusal {
        let locks = names.into_iter().filter_map(|name| self.state.locks.get(name));
        let past = locks.flat_map(Lock::history).find(|past| Some(past.token) == token);
        let force = past.and_then(|past| {
            let attribution = Attribution { by: past.by.as_ref(), reason: past.reason.as_ref() };
            attribution.operator_action()
        });
        Refusal::RequestFinished { ended, token, force }
    }

    pub(super) fn remember_request(&mut self, identity: RequestIdentity, id: TicketId) {
        let RequestIdentity::Client { key, fingerprint, number, .. } = identity else { return };
        let remembered = RequestRecord {
            fingerprint,
            state: RequestState::Ticket(id),
            numbered: number.is_some(),
        };
        self.state.requests.insert(key, remembered);
        self.mark_number_used(number);
    }

    pub(super) fn mark_number_used(&mut self, number: Option<(SessionId, u64)>) {
        if let Some((session, number)) = number
            && let Some(session) = self.state.sessions.get_mut(&session)
        {
            session.sequences.insert(number);
        }
    }

    /// No client of the Redis port sees a request id, so its grants get one that costs no hash and names no request.
    pub(super) fn request_id_of_grant(&self, id: TicketId) -> RequestId {
        let ticket = self.ticket(id);
        if ticket.cold.is_none() && marks::is_redis_lease(&ticket.lease.hash()) {
            return RequestId::generated(format_args!("{GENERATED_ID_PREFIX}unused"));
        }
        self.request_id(id)
    }

    /// The request id of a ticket. A generated id contains a hash of the lease, so only a client that received
    /// it can know it.
    pub(super) fn request_id(&self, id: TicketId) -> RequestId {
        let ticket = self.ticket(id);
        if let Some(text) = ticket.cold.as_ref().and_then(|cold| cold.request.clone()) {
            return text;
        }
        let secret = RequestKey::of(&[b"request", &ticket.lease.hash(), &id.0.to_le_bytes()]);
        RequestId::generated(format_args!("{GENERATED_ID_PREFIX}{}-{}", id.0, secret.letters()))
    }
}

impl Answer {
    /// Replaces the id in a grant by the one that this client sent. Each re-entrant acquire has its own id.
    pub(super) fn with_request_id(mut self, text: &RequestId) -> Self {
        if let Answer::Granted(granted) = &mut self {
            granted.request = text.clone();
        }
        self
    }
}

/// Hash of everything that must be the same in a retry: not the wait time, the note and the random lease.
fn fingerprint_of(request: &Acquire) -> u64 {
    let ttl = match &request.life {
        Life::Session(_) => None,
        Life::Own(ttl) => Some(*ttl),
    };
    let fields = (
        &request.wants,
        request.life.session(),
        ttl,
        &request.owner,
        request.reentrant,
        request.lock_delay,
        request.at_least,
    );
    let bytes = postcard::to_stdvec(&fields).expect("plain data can be written");
    RequestKey::of(&[b"body", &bytes]).short()
}
