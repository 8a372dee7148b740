//! The command for several Redis keys: if all are as they were read, it changes some of them.
//!
//! A [`Step`] is encoded by position, and cannot change.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::amend::NewTtl;
use crate::caller::Caller;
use crate::id::Token;
use crate::receipt::Receipt;
use crate::text::{LockName, Note};
use crate::time::Time;
use crate::view::Occupancy;

/// Makes all writes or none. Only a log executes it, because a database changes one record at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The client that sends the request.
    pub caller: Caller,
    /// Sorted by name, and no name twice.
    pub steps: Vec<Step>,
}

/// One lock of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The lock.
    pub name: LockName,
    /// An acquire needs [`Expected::Available`], and each other write [`Expected::Lease`].
    pub expected: Expected,
    /// `None`: the lock was only read.
    pub write: Option<KeyWrite>,
}

/// What a client has read of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// An exclusive request would be granted.
    Available,
    /// An exclusive request would have to wait.
    Unavailable,
    /// The token of the first holder; zero if the lock is unavailable without one.
    Token(Token),
    /// The hash of the first holder's lease, and its deadline if that matters.
    Lease([u8; 32], Option<Time>),
}

/// A change of one Redis key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyWrite {
    /// An exclusive [`Acquire`](crate::Acquire) with this TTL.
    Acquire(NewValue, Duration),
    /// An [`Amend`](crate::Amend) that can hand the grant over.
    Amend(NewValue, NewTtl),
    /// A [`Renew`](crate::Renew) with this TTL.
    Renew(Duration),
    /// A [`Shorten`](crate::Shorten) with this TTL, and the deadline that the client has read.
    Shorten(Duration, Time),
    /// A [`Release`](crate::Release) of this lock.
    Release(Option<Receipt>),
}

/// The value of a Redis key, as a grant stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewValue {
    /// The hash of a new lease.
    pub lease: [u8; 32],
    /// It has the value.
    pub note: Note,
    /// See [`Attributes::redis_details`](crate::Attributes::redis_details).
    pub details: Option<Arc<[u8]>>,
}

impl Transaction {
    /// Whether it acquires a lock.
    pub fn has_acquire(&self) -> bool {
        self.steps.iter().any(Step::is_acquire)
    }
}

impl Step {
    /// About how large it is when it is stored.
    pub fn bytes(&self) -> usize {
        const FIXED_BYTES: usize = 100;
        let value = self.write.as_ref().and_then(KeyWrite::value);
        let note = value.map_or(0, |it| it.note.as_str().len());
        let details = value.and_then(|it| it.details.as_ref()).map_or(0, |it| it.len());
        FIXED_BYTES + self.name.as_str().len() + note + details
    }

    pub(crate) fn is_acquire(&self) -> bool {
        matches!(self.write, Some(KeyWrite::Acquire(..)))
    }
}

impl Expected {
    /// Whether the lock is still like that.
    pub fn is_met_by(self, lock: &Occupancy) -> bool {
        match (self, lock) {
            (_, Occupancy::Available) => self == Expected::Available,
            (Expected::Token(token), Occupancy::Blocked { .. }) => token == Token::default(),
            (Expected::Token(token), Occupancy::Held(holder)) => holder.token == token,
            (Expected::Lease(lease, deadline), Occupancy::Held(holder)) => {
                holder.hashed_lease == Some(lease)
                    && deadline.is_none_or(|it| it == holder.expires_at)
            }
            _ => self == Expected::Unavailable,
        }
    }
}

impl KeyWrite {
    /// The new TTL.
    pub fn ttl(&self) -> Option<Duration> {
        match *self {
            KeyWrite::Acquire(_, ttl) | KeyWrite::Renew(ttl) | KeyWrite::Shorten(ttl, _) => {
                Some(ttl)
            }
            KeyWrite::Amend(_, ttl) => ttl.duration(),
            KeyWrite::Release(_) => None,
        }
    }

    /// The new value.
    pub fn value(&self) -> Option<&NewValue> {
        match self {
            KeyWrite::Acquire(value, _) | KeyWrite::Amend(value, _) => Some(value),
            KeyWrite::Renew(_) | KeyWrite::Shorten(..) | KeyWrite::Release(_) => None,
        }
    }
}
