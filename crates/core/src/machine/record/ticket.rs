//! A holder or waiter of a lock in a database.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::attributes::Attributes;
use crate::claim::Claim;
use crate::id::{LeaseKey, RequestKey, SessionId, TicketId, Token, lease_key};
use crate::machine::state::State;
use crate::machine::state::extensions::Extensions;
use crate::machine::state::requests::{RequestRecord, RequestState};
use crate::machine::state::ticket::{Ticket, TicketLife};
use crate::text::KeyName;
use crate::time::Time;

/// A ticket with all that the state has about it. Clones share their memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordTicket {
    /// Its id.
    pub id: TicketId,
    /// The end of its grace period. Apart from the other fields, because one write can extend it for all waiters.
    pub grace_until: Option<Time>,
    shared: Arc<HashedFields>,
}

/// Encoded by position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TicketFields {
    /// Without its grace period.
    pub(super) ticket: Ticket,
    pub(super) requests: Vec<(RequestKey, RequestRecord)>,
    pub(super) attributes: Option<Box<Attributes>>,
    pub(super) parent: Option<TicketId>,
}

#[derive(Debug, PartialEq, Eq)]
struct HashedFields {
    lease: LeaseKey,
    owner_hash: Option<RequestKey>,
    fields: TicketFields,
}

impl RecordTicket {
    /// Whether both are equal but for their grace periods.
    pub fn has_fields_of(&self, other: &Self) -> bool {
        self.id == other.id && self.shared == other.shared
    }

    /// Its lease.
    pub fn lease(&self) -> LeaseKey {
        self.shared.lease
    }

    /// See [`Attributes::outer_lease`].
    pub fn outer_lease(&self) -> Option<LeaseKey> {
        self.fields().attributes.as_ref()?.outer_lease
    }

    /// See [`PoolRequest::outer_lease`](crate::PoolRequest::outer_lease).
    pub fn lease_above_pool(&self) -> Option<LeaseKey> {
        self.inner().lease_above_pool()
    }

    /// Whether it waits, and is [not counted](crate::PoolRequest::is_uncounted).
    pub fn is_uncounted_waiter(&self) -> bool {
        !self.is_granted() && self.inner().is_uncounted()
    }

    /// Identifies its owner in the records of all locks; `None` for an owner with only this ticket.
    pub fn owner_hash(&self) -> Option<RequestKey> {
        self.shared.owner_hash
    }

    /// Its session.
    pub fn session(&self) -> Option<SessionId> {
        self.inner().session()
    }

    /// Its number in [`Machine::numbered_requests`](crate::Machine::numbered_requests).
    pub fn request_number(&self) -> Option<u64> {
        self.inner().request_number(self.fields().attributes.as_deref())
    }

    /// Its API key.
    pub fn key(&self) -> &KeyName {
        &self.inner().key
    }

    /// Whether it holds the lock.
    pub fn is_granted(&self) -> bool {
        self.inner().is_granted()
    }

    /// Whether it holds the lock exclusively.
    pub fn is_exclusive_holder(&self) -> bool {
        self.is_granted()
            && self.inner().parts.as_slice().iter().any(|it| it.claim == Claim::Exclusive)
    }

    /// `None` while it waits.
    pub fn granted_at(&self) -> Option<Time> {
        self.inner().granted_at.get()
    }

    /// `None` while it waits.
    pub fn token(&self) -> Option<Token> {
        self.inner().parts.as_slice().first().map(|part| part.token).filter(|_| self.is_granted())
    }

    /// The TTL of a grant without a session.
    pub fn ttl(&self) -> Option<Duration> {
        match self.inner().life {
            TicketLife::Own { ttl, .. } if self.is_granted() => Some(ttl.get()),
            _ => None,
        }
    }

    /// Whether it waits in a session and its client is disconnected, but can return.
    pub fn is_absent(&self) -> bool {
        self.grace_until.is_some() && self.inner().may_be_absent()
    }

    /// Whether an operator asked to release it.
    pub fn is_recalled(&self) -> bool {
        self.inner().cold.as_ref().is_some_and(|cold| !cold.recalls.is_empty())
    }

    /// The ticket of a machine, if it exists. It shares the memory of `before` if it can.
    pub(super) fn of(
        state: &State,
        extensions: &Extensions,
        id: TicketId,
        before: Option<&Self>,
    ) -> Option<Self> {
        let mut ticket = state.tickets.get(&id)?.clone();
        let grace_until = ticket.cold.as_mut().and_then(|cold| cold.grace_until.take());
        let keys = ticket.cold.iter().flat_map(|cold| &cold.requests);
        let requests = keys.filter_map(|key| Some((*key, *state.requests.get(key)?)));
        let fields = TicketFields {
            requests: requests.filter(|(_, it)| it.state == RequestState::Ticket(id)).collect(),
            attributes: extensions.ticket_attributes.get(&id).cloned().map(Box::new),
            parent: extensions.nested.parent(id),
            ticket,
        };
        Some(match before {
            Some(before) if *before.fields() == fields => {
                RecordTicket { grace_until, ..before.clone() }
            }
            _ => Self::new(id, grace_until, fields),
        })
    }

    /// A changed copy.
    pub(super) fn changed(&self, change: impl FnOnce(&mut Ticket)) -> Self {
        let mut fields = self.fields().clone();
        change(&mut fields.ticket);
        Self::new(self.id, self.grace_until, fields)
    }

    pub(super) fn fields(&self) -> &TicketFields {
        &self.shared.fields
    }

    pub(super) fn inner(&self) -> &Ticket {
        &self.fields().ticket
    }

    /// Of a grant without a session.
    pub(super) fn expires_at(&self) -> Option<Time> {
        match self.inner().life {
            TicketLife::Own { expires_at, .. } if self.is_granted() => Some(expires_at),
            _ => None,
        }
    }

    fn new(id: TicketId, grace_until: Option<Time>, fields: TicketFields) -> Self {
        let lease = lease_key(&fields.ticket.lease.hash());
        let owner_hash = fields.ticket.persistent_owner().map(|owner| owner.owner_hash());
        RecordTicket {
            id,
            grace_until,
            shared: Arc::new(HashedFields { lease, owner_hash, fields }),
        }
    }
}

impl Serialize for RecordTicket {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (self.id, self.grace_until, self.fields()).serialize(to)
    }
}

impl<'de> Deserialize<'de> for RecordTicket {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (id, grace_until, fields) = Deserialize::deserialize(from)?;
        Ok(Self::new(id, grace_until, fields))
    }
}
