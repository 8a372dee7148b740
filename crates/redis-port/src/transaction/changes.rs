//! The difference between the copy and what was read, as commands of the service.

use std::time::Duration;

use tenure_core::{LockName, Time};
use tenure_service::{NamedValue, NewTtl};

use super::{Key, Transaction, Write};
use crate::error::Error;
use crate::keys::{Grant, NO_TTL, Value};

/// One command of the service. It fails if its locks are not as they were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) names: Vec<LockName>,
    /// `None` for an acquire.
    pub(crate) lease: Option<[u8; 32]>,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Acquire {
        value: NamedValue,
        ttl: Duration,
    },
    Amend {
        value: NamedValue,
        ttl: NewTtl,
    },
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
    Release,
}

impl Transaction {
    /// One change for each grant. Several grants can only be released, or get the same TTL.
    pub(crate) fn changes(&self) -> Result<Vec<Change>, Error> {
        let mut changes: Vec<Change> = Vec::new();
        for key in self.keys.iter().filter(|key| key.is_changed()) {
            let grant = key.stored.as_ref().and_then(|entry| entry.grant);
            let (lease, action) = (grant.map(|grant| grant.lease), key.action(grant)?);
            if changes.first().is_some_and(|first| !first.action.is_compatible(&action)) {
                return Err(Error::unsupported(
                    "a script or transaction can acquire keys with one value and one TTL, give keys one TTL, release \
                     keys, or change one value; use one command for each lock",
                ));
            }
            if lease.is_none() && !self.messages.is_empty() {
                return Err(Error::unsupported(
                    "PUBLISH wakes waiters, and cannot be part of an acquire",
                ));
            }
            match changes.iter_mut().find(|change| change.lease == lease) {
                // The service compares the deadline of the first name.
                Some(change)
                    if matches!(change.action, Action::Renew { .. }) && change.action != action =>
                {
                    change.names.insert(0, key.name.clone());
                    change.action = action;
                }
                Some(change) => change.names.push(key.name.clone()),
                None => changes.push(Change { names: vec![key.name.clone()], lease, action }),
            }
        }
        Ok(changes)
    }
}

impl Action {
    /// The new TTL, if nothing else changes.
    fn only_ttl(&self) -> Option<Duration> {
        match self {
            Action::Renew { ttl } | Action::Shorten { ttl, .. } | Action::RenewIf { ttl, .. } => {
                Some(*ttl)
            }
            _ => None,
        }
    }

    fn is_compatible(&self, other: &Action) -> bool {
        match self {
            Action::Acquire { .. } | Action::Release => self == other,
            Action::Amend { .. } => false,
            _ => self.only_ttl() == other.only_ttl(),
        }
    }
}

impl Key {
    /// For a key that is changed.
    fn action(&self, grant: Option<Grant>) -> Result<Action, Error> {
        let Some(Write::Set { value, ttl }) = &self.write else {
            return match self.was_stored_ttl_read {
                true => Err(Error::unsupported(
                    "a release cannot depend on a TTL; compare the value instead",
                )),
                false => Ok(Action::Release),
            };
        };
        if matches!(value, Value::SortedSet(_)) && *ttl == Some(NO_TTL) {
            return Err(Error::unsupported("a sorted set needs a TTL"));
        }
        let Some(Grant { expires_at: if_expires_at, expires_in, .. }) = grant else {
            return Ok(Action::Acquire { value: value.encode()?, ttl: ttl.unwrap_or(NO_TTL) });
        };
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
