//! Compares what the client of a session says about a request with what is stored. Changes nothing.

use super::state::requests::{RequestState, numbered_key};
use super::state::ticket::Ticket;
use super::{Machine, Mode};
use crate::answer::Ended;
use crate::attributes::Attributes;
use crate::id::{SessionId, TicketId, Token};
use crate::limits;
use crate::text::LockName;

/// What a client says about one lock of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The client's session.
    pub session: SessionId,
    /// The number in the request's ID.
    pub number: u64,
    /// The lock.
    pub name: LockName,
    /// The state of the request.
    pub state: StatedState,
}

/// The state of a request, as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatedState {
    /// It is in the queue.
    Waits,
    /// It holds the lock with this token.
    Holds(Token),
    /// It holds the lock with this token, or with a higher one from an upgrade.
    Upgrades(Token),
    /// It has ended, and the server has acknowledged that.
    Closed,
}

/// How the stored state relates to a [`Statement`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Agreement {
    /// They agree.
    Same,
    /// The grant was released, by its client or by a program that has its lease.
    Released,
    /// The grant or the wait has ended in another way that the storage remembers.
    Ended,
    /// Nothing that is stored explains the difference.
    Unexplained,
}

impl Machine {
    /// The number and the locks of each request that [`Self::compare`] can find [closed](StatedState::Closed).
    pub fn numbered_requests(&self, session: SessionId) -> Vec<(u64, LockName)> {
        let tickets = self.state.sessions.get(&session).into_iter().flat_map(|it| &it.tickets);
        let mut requests = Vec::new();
        for id in tickets {
            let ticket = self.ticket(*id);
            if let Some(number) = ticket.request_number(self.stored_attributes(*id)) {
                requests.extend(ticket.parts.as_slice().iter().map(|it| (number, it.name.clone())));
            }
        }
        requests
    }

    /// Compares one statement.
    pub fn compare(&self, stated: &Statement) -> Agreement {
        let found = self.ticket_of_statement(stated);
        let stored_token = found.and_then(|id| self.token_at(id, &stated.name));
        match (stated.state, found) {
            (StatedState::Closed, None) => Agreement::Same,
            (StatedState::Waits, Some(_)) if stored_token.is_none() => Agreement::Same,
            (StatedState::Waits, _) if found.is_some() || self.knows_number(stated) => {
                Agreement::Ended
            }
            (StatedState::Holds(token), _) if stored_token == Some(token) => Agreement::Same,
            (StatedState::Upgrades(token), _) if stored_token >= Some(token) => Agreement::Same,
            (StatedState::Holds(token) | StatedState::Upgrades(token), None)
                if self.is_level_of_grant(stated, token) =>
            {
                Agreement::Same
            }
            (StatedState::Holds(token), None) if self.knows_number(stated) => {
                self.end_of_grant(&stated.name, token)
            }
            // The history has an upgraded grant under its new token, which the client does not know.
            (StatedState::Upgrades(token), None) if self.knows_number(stated) => {
                self.end_of_grant(&stated.name, token).min(Agreement::Ended)
            }
            _ => Agreement::Unexplained,
        }
    }

    fn ticket_of_statement(&self, stated: &Statement) -> Option<TicketId> {
        match self.state.requests.get(&numbered_key(stated.session, stated.number))?.state {
            RequestState::Ticket(id) => self.ticket(id).part(&stated.name).map(|_| id),
            RequestState::Session(_) | RequestState::Ended(..) => None,
        }
    }

    fn token_at(&self, id: TicketId, name: &LockName) -> Option<Token> {
        let ticket = self.ticket(id);
        ticket.part(name).map(|part| part.token).filter(|_| ticket.is_granted())
    }

    /// Whether the request is a level of a re-entrant grant with this token. A release makes the grant forget the ID of
    /// its latest level, whichever level has ended. But after a lost write, a later request can have the same token.
    fn is_level_of_grant(&self, stated: &Statement, token: Token) -> bool {
        self.ticket_of_token(&stated.name, token).map(|id| self.ticket(id)).is_some_and(|ticket| {
            let is_earlier = ticket.request_number(None).is_some_and(|it| it < stated.number);
            ticket.session() == Some(stated.session) && (is_earlier || self.knows_number(stated))
        })
    }

    fn knows_number(&self, stated: &Statement) -> bool {
        let session = self.state.sessions.get(&stated.session);
        session.is_some_and(|session| session.sequences.contains(stated.number))
    }

    /// How a request has ended that the storage has seen. It may have seen only its wait, and lost its grant.
    fn end_of_grant(&self, name: &LockName, token: Token) -> Agreement {
        let lock = self.state.locks.get(name);
        let past = lock.and_then(|lock| lock.history().find(|past| past.token == token));
        let may_have_forgotten = lock.is_none_or(|it| it.history().count() >= limits::HISTORY_MAX);
        match past.map(|past| past.ended) {
            Some(Ended::Released) => Agreement::Released,
            Some(_) => Agreement::Ended,
            // A single record also counts numbers as used that it has never seen.
            None if may_have_forgotten && self.mode == Mode::Complete => Agreement::Released,
            None => Agreement::Unexplained,
        }
    }
}

impl Ticket {
    /// The number in the ID of the request that made it. `None` for the place of a start, which outlasts its request.
    pub(super) fn request_number(&self, attributes: Option<&Attributes>) -> Option<u64> {
        let is_place = attributes.is_some_and(|it| it.has_not_begun && it.place.is_some());
        self.cold.as_ref()?.request.as_ref()?.sequence().filter(|_| !is_place)
    }
}
