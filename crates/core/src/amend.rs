//! The commands for Redis keys whose value changes.
//!
//! A Redis key is a grant, whose note and attributes store the key's value. A client can overwrite that value, as
//! Redisson does to count how often it has entered a lock. A release and a new acquire would leave the lock free in
//! between, so [`Amend`] changes the grant in one step, or not at all. It is a *compare-and-swap* in which the lease is
//! the version of the value: the command names the lease that was read, and replaces it. The token, in contrast,
//! identifies the holder. It stays while the note is the same, and with [`can_hand_over`](Amend::can_hand_over),
//! another note gets a new token. So [`RenewByToken`] can extend a grant whose holder keeps changing the value, and is
//! refused after a hand-over.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::answer::Refusal;
use crate::attributes::Attributes;
use crate::id::Token;
use crate::text::{LockName, Note};
use crate::time::Time;

/// Replaces the note of a grant of one lock, and its Redis value and details.
///
/// The lease changes, too. So each command that was decided on the earlier value is refused as lost, even if that value
/// has returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amend {
    /// The lock.
    pub name: LockName,
    /// Hash of the grant's lease.
    pub lease: [u8; 32],
    /// The hash that replaces it. The caller generates it from random bits.
    pub new_lease: [u8; 32],
    /// The new note.
    pub note: Note,
    /// The new TTL. The grant must have one of its own.
    pub ttl: NewTtl,
    /// Whether another note means another holder, to which the grant is handed over. Otherwise the token stays.
    pub can_hand_over: bool,
    /// The new Redis value and details.
    pub attributes: Attributes,
}

impl Amend {
    /// The refusal for a grant of several locks, which a database could not change at once.
    pub const SEVERAL_LOCKS: Refusal = Refusal::Invalid {
        field: "value",
        why: "cannot change for locks that were acquired together",
    };
}

/// What an [`Amend`] does to the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewTtl {
    /// Nothing.
    Keep,
    /// The same as a [`Renew`](crate::Renew).
    AtLeast(Duration),
    /// The same as a [`Shorten`](crate::Shorten).
    Exactly {
        /// The time from now.
        ttl: Duration,
        /// The deadline that the client has read.
        if_expires_at: Time,
    },
}

impl NewTtl {
    /// `None`: the TTL stays.
    pub fn duration(self) -> Option<Duration> {
        match self {
            NewTtl::Keep => None,
            NewTtl::AtLeast(ttl) | NewTtl::Exactly { ttl, .. } => Some(ttl),
        }
    }
}

/// Extends a grant of one lock, whatever its lease is now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenewByToken {
    /// The lock.
    pub name: LockName,
    /// The grant's token. It is no secret, so the caller has checked whose grant it is.
    pub token: Token,
    /// The new TTL. The grant must have one of its own.
    pub ttl: Duration,
    /// Added to the attributes of the grant.
    pub attributes: Attributes,
}
