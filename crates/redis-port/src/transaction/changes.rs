//! Turns the effect of Redis commands into operations on locks.
//!
//! Redis clients set and delete keys, but Tenure can only acquire, renew, change and release grants. So a command,
//! script or `EXEC` first runs on a private copy of its keys, the [`Transaction`]. This file compares the result with
//! what was read, and makes one [`Change`] for each grant that differs. Only the net effect counts: a new key is an
//! acquire, a deleted key a release, a new TTL a renewal or shortening, and a new value an amendment.
//!
//! No lock is reserved meanwhile. This is optimistic concurrency control: a change carries a condition on what was
//! read, and if that is no longer true, the commands run again. The usual condition is the grant's *lease*, a random ID
//! that changes with the holder and with the value, but not with a renewal. So a new TTL also requires the old deadline
//! (`if_expires_at`) if it shortens the grant, if the script has read the TTL, or if the key is under `WATCH`.
//!
//! For example, a key has 10 s left. A script that compares its value and sets the TTL to 30 s becomes `Renew`, which a
//! concurrent renewal does not disturb. One that adds 20 s to the result of `PTTL` becomes `RenewIf`, because such a
//! renewal would make its sum wrong. One that reads `PTTL` and deletes the key is rejected, because `Release` has no
//! condition on the deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::{LockName, Time};
use tenure_service::{NamedValue, NewTtl};

use super::{Key, Transaction, Write};
use crate::error::Error;
use crate::keys::{Grant, LatchId, NO_TTL, Value};

/// One command of the service. An acquire requires a free lock. The others require the lease that was read, and the
/// deadline only if they have `if_expires_at`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// The locks of the grant. There are several only if an earlier version of Tenure has acquired them together.
    pub(crate) names: Vec<LockName>,
    /// Identifies the grant that was read, which must still hold the locks. `None` for an acquire.
    pub(crate) lease: Option<[u8; 32]>,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Acquire {
        value: NamedValue,
        ttl: Duration,
    },
    /// Replaces the value of a held key.
    Amend {
        value: NamedValue,
        ttl: NewTtl,
    },
    /// Extends the grant, whatever its deadline is. It never shortens it.
    Renew {
        ttl: Duration,
    },
    Shorten {
        ttl: Duration,
        if_expires_at: Time,
    },
    /// An extension that depends on the remaining time.
    RenewIf {
        ttl: Duration,
        if_expires_at: Time,
    },
    Release {
        /// The hash of the key (the *latch*) in which Redisson, a Java client of Redis, records this unlock to
        /// recognize a repetition.
        latch: Option<LatchId>,
    },
}

impl Change {
    pub(crate) fn release(name: LockName, lease: [u8; 32]) -> Self {
        Change { names: vec![name], lease: Some(lease), action: Action::Release { latch: None } }
    }

    /// Adds another lock of the same grant. The grant has one value and one TTL, so the actions must agree.
    fn add(&mut self, name: LockName, action: Action) -> Result<(), Error> {
        if matches!(action, Action::Amend { .. }) || action.ttl() != self.action.ttl() {
            return Err(Error::unsupported(
                "an earlier version of Tenure acquired these keys together, so they must \
                 keep their value and get the same TTL",
            ));
        }
        if let Action::Renew { .. } = self.action {
            // Keep `action`, which may have a condition on the deadline; `Renew` has none. `name` goes first, because
            // the service compares the deadline of the first name.
            self.names.insert(0, name);
            self.action = action;
        } else {
            self.names.push(name);
        }
        Ok(())
    }
}

impl Transaction {
    /// One change for each grant.
    pub(crate) fn changes(&self) -> Result<Vec<Change>, Error> {
        let (mut changes, mut positions) = (Vec::<Change>::new(), BTreeMap::new());
        for key in self.keys.iter().filter(|key| key.is_changed()) {
            let grant = key.stored.as_ref().and_then(|entry| entry.grant);
            let (lease, action) = (grant.map(|it| it.lease), key.action(grant, self.new_latch)?);
            // `PUBLISH` is supported for waking waiters, and an acquire frees nothing for them.
            if lease.is_none() && !self.messages.is_empty() {
                return Err(Error::unsupported(
                    "a script or transaction that acquires a lock must not PUBLISH; send \
                     the message separately",
                ));
            }
            let position = lease.map(|lease| *positions.entry(lease).or_insert(changes.len()));
            match position.and_then(|position| changes.get_mut(position)) {
                Some(change) => change.add(key.name.clone(), action)?,
                None => changes.push(Change { names: vec![key.name.clone()], lease, action }),
            }
        }
        Ok(changes)
    }
}

impl Action {
    /// The new TTL.
    pub(crate) fn ttl(&self) -> Option<Duration> {
        match *self {
            Action::Acquire { ttl, .. }
            | Action::Renew { ttl }
            | Action::Shorten { ttl, .. }
            | Action::RenewIf { ttl, .. } => Some(ttl),
            Action::Amend { ttl, .. } => ttl.duration(),
            Action::Release { .. } => None,
        }
    }

    pub(crate) fn is_extension(&self) -> bool {
        matches!(self, Action::Renew { .. } | Action::RenewIf { .. })
    }

    /// If this action can shorten the grant: the deadline that it replaces.
    pub(crate) fn replaced_deadline(&self) -> Option<Time> {
        match *self {
            Action::Shorten { if_expires_at, .. }
            | Action::Amend { ttl: NewTtl::Exactly { if_expires_at, .. }, .. } => {
                Some(if_expires_at)
            }
            _ => None,
        }
    }
}

impl Key {
    /// The action that gives this changed key its new state. `grant` is what held it when it was read.
    fn action(&self, grant: Option<Grant>, latch: Option<LatchId>) -> Result<Action, Error> {
        let Some(Write::Set { value, ttl }) = &self.write else {
            return match self.was_stored_ttl_read {
                true => Err(Error::unsupported(
                    "a release must not depend on a TTL; compare the value instead",
                )),
                false => Ok(Action::Release { latch }),
            };
        };
        // `Some(NO_TTL)` is a key without expiry, which gets the longest TTL. `None` keeps the stored deadline.
        if matches!(value, Value::SortedSet(_)) && *ttl == Some(NO_TTL) {
            return Err(Error::unsupported(
                "a sorted set needs a TTL; set one with PEXPIRE in the same script or transaction",
            ));
        }
        let Some(Grant { expires_at: if_expires_at, expires_in, .. }) = grant else {
            return Ok(Action::Acquire { value: value.encode()?, ttl: ttl.unwrap_or(NO_TTL) });
        };
        // Only a new TTL can require the deadline. So with a delete, or a new value alone, `WATCH` can miss a
        // concurrent renewal, as `docs/reference/redis-port.md` says.
        let needs_deadline = self.was_stored_ttl_read || self.is_watched;
        let has_same_value = self.stored.as_ref().is_some_and(|stored| stored.value == *value);
        let amend = |ttl| Ok(Action::Amend { value: value.encode()?, ttl });
        match *ttl {
            Some(ttl) if has_same_value && ttl < expires_in => {
                Ok(Action::Shorten { ttl, if_expires_at })
            }
            Some(ttl) if has_same_value && needs_deadline => {
                Ok(Action::RenewIf { ttl, if_expires_at })
            }
            Some(ttl) if has_same_value => Ok(Action::Renew { ttl }),
            Some(ttl) if ttl < expires_in || needs_deadline => {
                amend(NewTtl::Exactly { ttl, if_expires_at })
            }
            Some(ttl) => amend(NewTtl::AtLeast(ttl)),
            None if self.was_stored_ttl_read => Err(Error::unsupported(
                "a script that reads a TTL and changes the value must set the TTL",
            )),
            None => amend(NewTtl::Keep),
        }
    }
}
