//! Compares what the client of a session says about a request with what is stored. Changes nothing.

use std::sync::Arc;

use super::Machine;
use super::state::lock::Lock;
use super::state::requests::{RequestState, numbered_key};
use super::state::ticket::Ticket;
use crate::attributes::Attributes;
use crate::id::{SessionId, TicketId, Token};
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
    /// All locks that the client says the request holds.
    pub held: Arc<[LockName]>,
    /// The state of the request.
    pub state: StatedState,
}

/// The state of a request, as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatedState {
    /// It is in the queue.
    Waits,
    /// It holds the lock.
    Holds {
        /// The last token that the client has received for it.
        token: Token,
        /// How many of the client's requests hold the lock with this token, as the levels of a re-entrant grant do.
        levels: u32,
    },
    /// It has ended, and the server has acknowledged that.
    Closed,
}

/// How the stored state relates to a [`Statement`]. For a grant of several locks, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Agreement {
    /// This very request has held the lock, and its client or a program that has its lease has released it.
    Released,
    /// They agree.
    Same,
    /// They differ, but what is stored suggests that the grant or the wait has ended in an ordinary way.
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
        let ticket = self.ticket_of_number(stated);
        let part = ticket.and_then(|id| self.ticket(id).part(&stated.name));
        let is_granted = ticket.is_some_and(|id| self.ticket(id).is_granted());
        match (stated.state, ticket.zip(part)) {
            (StatedState::Closed, None) => Agreement::Same,
            (StatedState::Waits, Some(_)) if !is_granted => Agreement::Same,
            (StatedState::Waits, _) if part.is_some() || self.knows_number(stated) => {
                Agreement::Ended
            }
            (StatedState::Holds { token, .. }, Some((id, part)))
                if is_granted && has_had(token, self.first_token(id), part.token) =>
            {
                Agreement::Same
            }
            // Only a release takes some locks from a grant, and leaves the others.
            (StatedState::Holds { .. }, None) if is_granted || self.was_released(stated) => {
                Agreement::Released
            }
            (StatedState::Holds { token, levels }, None)
                if self.is_level_of_grant(stated, token, levels) =>
            {
                Agreement::Same
            }
            (StatedState::Holds { token, .. }, None)
                if self.knows_number(stated) && self.is_in_history(&stated.name, token) =>
            {
                Agreement::Ended
            }
            _ => Agreement::Unexplained,
        }
    }

    fn ticket_of_number(&self, stated: &Statement) -> Option<TicketId> {
        match self.state.requests.get(&numbered_key(stated.session, stated.number))?.state {
            RequestState::Ticket(id) => Some(id),
            RequestState::Session(_) | RequestState::Ended(..) => None,
        }
    }

    /// The history is no proof of that: after a lost write, another request can get the same token.
    fn was_released(&self, stated: &Statement) -> bool {
        let session = self.state.sessions.get(&stated.session);
        session.is_some_and(|session| session.released.contains(&stated.number))
    }

    /// Whether the request is a level of a re-entrant grant with this token. A release makes the grant forget the ID of
    /// its latest level, whichever level has ended. But after a lost write, another request can have the same token.
    fn is_level_of_grant(&self, stated: &Statement, token: Token, levels: u32) -> bool {
        self.ticket_of_token(&stated.name, token).map(|id| self.ticket(id)).is_some_and(|ticket| {
            let is_earlier = ticket.request_number(None).is_some_and(|it| it < stated.number);
            let may_have_entered = is_earlier || self.knows_number(stated);
            ticket.session() == Some(stated.session) && levels <= ticket.depth && may_have_entered
        })
    }

    /// A number can also count as used without ever having arrived, if the session has left many gaps.
    fn knows_number(&self, stated: &Statement) -> bool {
        let session = self.state.sessions.get(&stated.session);
        session.is_some_and(|session| session.sequences.contains(stated.number))
    }

    fn is_in_history(&self, name: &LockName, token: Token) -> bool {
        self.state.locks.get(name).into_iter().flat_map(Lock::history).any(|past| {
            let attributes = self.extensions.history_attributes.get(&past.token);
            has_had(token, attributes.and_then(|it| it.first_token), past.token)
        })
    }
}

/// Whether a grant with this [first](Attributes::first_token) and this latest token may have had `token`.
fn has_had(token: Token, first: Option<Token>, latest: Token) -> bool {
    (first.unwrap_or(latest)..=latest).contains(&token)
}

impl Ticket {
    /// The number in the ID of the request that made it. `None` for the place of a start, which outlasts its request.
    pub(super) fn request_number(&self, attributes: Option<&Attributes>) -> Option<u64> {
        let is_place = attributes.is_some_and(|it| it.has_not_begun && it.place.is_some());
        self.cold.as_ref()?.request.as_ref()?.sequence().filter(|_| !is_place)
    }
}
