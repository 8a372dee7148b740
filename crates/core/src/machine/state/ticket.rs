//! The stored state of a request, from its arrival to the end of its grant.

use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::lock::Lock;
use super::requests::RequestIdentity;
use crate::answer::OperatorAction;
use crate::claim::Claim;
use crate::id::{LeaseKey, LeaseRecord, RequestKey, SessionId, TicketId, Token};
use crate::pool::PoolRequest;
use crate::text::{KeyName, LockName, Note, Owner, RequestId};
use crate::time::Time;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) parts: Parts,
    pub(crate) key: KeyName,
    pub(crate) owner: OwnerName,
    pub(crate) life: TicketLife,
    pub(crate) note: Option<Note>,
    pub(crate) lease: LeaseRecord,
    pub(crate) arrived_at: Time,
    /// `None` while the request waits.
    pub(crate) granted_at: MaybeTime,
    pub(crate) depth: u32,
    /// Rarely used fields. On the heap, so that most tickets take less memory.
    pub(crate) cold: Option<Box<ColdTicket>>,
}

// Each held lock takes one ticket and one lock. Raise the bounds only on purpose.
const _: () = assert!(size_of::<Ticket>() <= 152 && size_of::<Lock>() <= 40);

/// The locks of a ticket. Most tickets have one, which needs no allocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Parts {
    One(Part),
    Many(Vec<Part>),
}

impl Parts {
    pub(crate) fn as_slice(&self) -> &[Part] {
        match self {
            Parts::One(part) => std::slice::from_ref(part),
            Parts::Many(parts) => parts,
        }
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [Part] {
        match self {
            Parts::One(part) => std::slice::from_mut(part),
            Parts::Many(parts) => parts,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) name: LockName,
    pub(crate) claim: Claim,
    /// Zero while the request waits.
    pub(crate) token: Token,
}

/// The owner of a ticket within its scope.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum OwnerName {
    /// The session itself.
    Session,
    /// A new owner with only this ticket.
    Fresh,
    /// Chosen by the client.
    Named(Owner),
}

/// What determines how long a grant lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TicketLife {
    Session(SessionId),
    Own { ttl: Ttl, expires_at: Time },
}

/// A TTL in one word: microseconds, never zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Ttl(NonZeroU64);

impl Ttl {
    /// The TTL must have been checked: it is at least [`limits::TTL_MIN`](crate::limits::TTL_MIN).
    pub(crate) fn new(span: Duration) -> Self {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        Ttl(NonZeroU64::new(micros).unwrap_or(NonZeroU64::MIN))
    }

    pub(crate) fn get(self) -> Duration {
        Duration::from_micros(self.0.get())
    }
}

/// An optional time in one word. [`Time::MAX`] stands for `None`, so an event at that time is stored as one
/// microsecond earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct MaybeTime(Time);

impl MaybeTime {
    pub(crate) const NONE: MaybeTime = MaybeTime(Time::MAX);

    pub(crate) fn at(time: Time) -> Self {
        MaybeTime(time.min(Time::from_micros(u64::MAX - 1)))
    }

    pub(crate) fn get(self) -> Option<Time> {
        Some(self.0).filter(|time| *time != Time::MAX)
    }
}

/// Value of [`ColdTicket::grace_until`] for a waiter that keeps its position while others overtake it.
pub(crate) const PASSED_OVER: Time = Time::MAX;

/// Rarely used fields of a ticket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColdTicket {
    /// When the request stops waiting.
    pub(crate) wait_until: Option<Time>,
    /// Set while no client is connected. At this time a waiter leaves the queue, and an uncollected grant is
    /// released. For a waiter in a session whose client knows the request id, others may overtake it from this
    /// time on; then the value becomes [`PASSED_OVER`].
    pub(crate) grace_until: Option<Time>,
    /// Whether the client knows the request id, so that it can retry.
    pub(crate) client_knows_id: bool,
    /// The ids of the request and of re-entrant acquires.
    pub(crate) requests: Vec<RequestKey>,
    /// The id that the client chose, to return it again.
    pub(crate) request: Option<RequestId>,
    pub(crate) lock_delay: Duration,
    pub(crate) at_least: Duration,
    /// At most one for each lock.
    pub(crate) recalls: Vec<RecallRecord>,
    /// The upgrade with which each lock became exclusive. Cancelling that upgrade makes the lock shared again.
    pub(crate) upgraded: Vec<(LockName, TicketId)>,
}

impl ColdTicket {
    /// The fields of a request with this identity.
    pub(crate) fn of(identity: &RequestIdentity) -> Self {
        ColdTicket {
            client_knows_id: identity.text().is_some(),
            requests: identity.key().into_iter().collect(),
            request: identity.text().cloned(),
            ..ColdTicket::default()
        }
    }
}

/// The request of an operator to release soon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecallRecord {
    pub(crate) name: LockName,
    pub(crate) until: Time,
    pub(crate) force: OperatorAction,
}

impl Ticket {
    pub(crate) fn cold_mut(&mut self) -> &mut ColdTicket {
        self.cold.get_or_insert_default()
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        match self.life {
            TicketLife::Session(id) => Some(id),
            TicketLife::Own { .. } => None,
        }
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.granted_at.get().is_some()
    }

    pub(crate) fn part(&self, name: &LockName) -> Option<&Part> {
        self.parts.as_slice().iter().find(|part| part.name == *name)
    }

    pub(crate) fn waited(&self, now: Time) -> Duration {
        self.granted_at.get().unwrap_or(now).since(self.arrived_at)
    }

    pub(crate) fn held_for(&self, now: Time) -> Duration {
        self.granted_at.get().map_or(Duration::ZERO, |granted| now.since(granted))
    }

    pub(crate) fn wait_until(&self) -> Option<Time> {
        self.cold.as_ref().and_then(|cold| cold.wait_until)
    }

    pub(crate) fn grace_until(&self) -> Option<Time> {
        self.cold.as_ref().and_then(|cold| cold.grace_until)
    }

    /// Whether it waits in a session and its client is disconnected, but can return.
    pub(crate) fn is_absent(&self) -> bool {
        self.grace_until().is_some() && self.may_be_absent()
    }

    /// Whether a grace period makes it [absent](Self::is_absent).
    pub(crate) fn may_be_absent(&self) -> bool {
        let can_return = self.cold.as_ref().is_some_and(|cold| cold.client_knows_id);
        can_return && !self.is_granted() && self.session().is_some()
    }

    /// The owner, if the client chose it.
    pub(crate) fn named_owner(&self) -> Option<&Owner> {
        match &self.owner {
            OwnerName::Named(owner) => Some(owner),
            OwnerName::Session | OwnerName::Fresh => None,
        }
    }

    /// See [`PoolRequest::is_uncounted`].
    pub(crate) fn is_uncounted(&self) -> bool {
        self.named_owner().is_some_and(PoolRequest::is_uncounted)
    }

    /// See [`PoolRequest::outer_lease`].
    pub(crate) fn lease_above_pool(&self) -> Option<LeaseKey> {
        PoolRequest::of(self.named_owner()?)?.outer_lease
    }

    /// The owner in its scope.
    pub(crate) fn owner_key(&self, id: TicketId) -> OwnerKey {
        self.persistent_owner().unwrap_or(OwnerKey::Fresh(id))
    }

    /// The owner in its scope, if it can have several tickets.
    pub(crate) fn persistent_owner(&self) -> Option<OwnerKey> {
        match (&self.owner, self.session()) {
            (OwnerName::Named(owner), Some(session)) => {
                Some(OwnerKey::InSession(session, owner.clone()))
            }
            (OwnerName::Named(owner), None) => {
                Some(OwnerKey::InKey(self.key.clone(), owner.clone()))
            }
            (OwnerName::Session, Some(session)) => Some(OwnerKey::Session(session)),
            (OwnerName::Session | OwnerName::Fresh, _) => None,
        }
    }

    /// The name of the owner, as other clients see it.
    pub(crate) fn display_owner(&self, id: TicketId) -> Owner {
        match (&self.owner, self.session()) {
            (OwnerName::Named(owner), _) => owner.clone(),
            (OwnerName::Session, Some(session)) => owner_of_session(session),
            (OwnerName::Session | OwnerName::Fresh, _) => {
                Owner::generated(format_args!("o-{}", id.0))
            }
        }
    }
}

impl Owner {
    /// Whether it has the form that is generated for one request, and so does not identify a client.
    pub fn is_anonymous(&self) -> bool {
        self.as_str().strip_prefix("o-").is_some_and(|number| number.parse::<u64>().is_ok())
    }
}

/// How a session is shown as the owner of its tickets.
pub(crate) fn owner_of_session(session: SessionId) -> Owner {
    Owner::generated(format_args!("{session}"))
}

/// An owner in its scope: a session or an API key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum OwnerKey {
    Session(SessionId),
    InSession(SessionId, Owner),
    InKey(KeyName, Owner),
    Fresh(TicketId),
}

/// A shared holder that waits for an exclusive grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Upgrade {
    pub(crate) ticket: TicketId,
    pub(crate) name: LockName,
    pub(crate) arrived_at: Time,
    pub(crate) wait_until: Time,
    pub(crate) grace_until: Option<Time>,
}
