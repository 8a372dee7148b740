//! The stored state of sessions, and the memory of ended ones.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::sequences::Sequences;
use super::ticket::Ticket;
use super::ticket_set::TicketSet;
use crate::answer::{LostGrant, SessionEnd};
use crate::id::{RequestKey, SessionId, SessionSecret, TicketId};
use crate::limits;
use crate::text::{KeyName, Note};
use crate::time::Time;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) secret: SessionSecret,
    pub(crate) key: KeyName,
    pub(crate) note: Option<Note>,
    pub(crate) ttl: Duration,
    pub(crate) last_seen: Time,
    pub(crate) expires_at: Time,
    /// Grants and waiting requests.
    pub(crate) tickets: BTreeSet<TicketId>,
    /// Lost grants that are reported in keep-alives.
    pub(crate) lost: VecDeque<(Time, LostGrant)>,
    /// The request numbers that the session has used.
    pub(crate) sequences: Sequences,
    /// Hash of the id of the request that opened it, if the client chose one.
    pub(crate) request: Option<RequestKey>,
    /// Indexes of `tickets`, so that a view need not visit all: the number of held locks, and the waiting tickets.
    #[serde(skip)]
    pub(crate) held: usize,
    #[serde(skip)]
    pub(crate) waiting: TicketSet,
    /// The numbers of the last requests whose grants were released, the oldest first. Only comparisons read them.
    #[serde(skip)]
    pub(crate) released: VecDeque<u64>,
}

impl Session {
    pub(crate) fn remember_release(&mut self, number: u64) {
        if self.released.len() == limits::SESSION_RELEASES_MAX {
            self.released.pop_front();
        }
        self.released.push_back(number);
    }

    pub(crate) fn add_ticket(&mut self, id: TicketId, ticket: &Ticket) {
        self.tickets.insert(id);
        match ticket.is_granted() {
            true => self.held += ticket.parts.as_slice().len(),
            false => self.waiting.insert(id),
        }
    }

    pub(crate) fn remove_ticket(&mut self, id: TicketId, ticket: &Ticket) {
        self.tickets.remove(&id);
        match ticket.is_granted() {
            true => self.held -= ticket.parts.as_slice().len(),
            false => self.waiting.remove(id),
        }
    }
}

/// How the latest ended sessions ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EndedSessions(VecDeque<(SessionId, SessionEnd)>);

impl EndedSessions {
    pub(crate) fn remember(&mut self, id: SessionId, end: SessionEnd) {
        if self.0.len() == limits::ENDED_SESSIONS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((id, end));
    }

    pub(crate) fn get(&self, id: SessionId) -> SessionEnd {
        self.0
            .iter()
            .rev()
            .find(|(ended, _)| *ended == id)
            .map_or(SessionEnd::Unknown, |(_, end)| end.clone())
    }
}
