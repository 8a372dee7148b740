//! The memory of ended grants.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::answer::{Ended, LostReason, OperatorAction};
use crate::id::{LeaseKey, Token, lease_key, short_lease_key};
use crate::limits;
use crate::text::LockName;
use crate::time::Time;

/// Ended grants by lease. A repeated release gets the same result, and a former holder learns why it lost the
/// lock. The oldest are removed; an unknown lease is reported as lost for an unknown reason.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EndedLeases {
    #[serde(with = "super::sorted_map")]
    known: HashMap<LeaseKey, EndedLease>,
    order: VecDeque<LeaseKey>,
}

/// How the grant of one lease ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedLease {
    pub(crate) ended: Ended,
    pub(crate) at: Time,
    pub(crate) held: Duration,
    pub(crate) token: Token,
    /// The lock; `None` if the grant had several, or in a single record.
    pub(crate) name: Option<LockName>,
    /// The operator who ended the grant.
    pub(crate) operator: Option<Box<OperatorAction>>,
}

impl EndedLeases {
    pub(crate) fn remember(&mut self, key: LeaseKey, lease: EndedLease) {
        if self.known.insert(key, lease).is_none() {
            self.order.push_back(key);
        }
        self.keep_last(limits::ENDED_LEASES_MAX);
    }

    /// Removes all but the latest `max` leases.
    pub(crate) fn keep_last(&mut self, max: usize) {
        while self.order.len() > max {
            let Some(oldest) = self.order.pop_front() else { return };
            self.known.remove(&oldest);
        }
    }

    /// The leases in order of their end.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LeaseKey, &EndedLease)> {
        self.order.iter().filter_map(|key| Some((*key, self.known.get(key)?)))
    }

    /// Replaces each key by its [`short_lease_key`].
    pub(crate) fn shorten_keys(&mut self) {
        self.order.retain_mut(|key| {
            let whole = std::mem::replace(key, short_lease_key(key));
            let renamed = if whole == *key { None } else { self.known.remove(&whole) };
            // A lease that has ended twice keeps its first position.
            renamed.is_none_or(|lease| self.known.insert(*key, lease).is_none())
        });
    }

    pub(crate) fn get(&self, hash: &[u8; 32]) -> Option<&EndedLease> {
        let key = lease_key(hash);
        self.known.get(&key).or_else(|| self.known.get(&short_lease_key(&key)))
    }
}

impl EndedLease {
    pub(crate) fn reason(&self) -> LostReason {
        let operator = self.operator.as_deref().cloned();
        match (self.ended, operator) {
            (Ended::Broken, Some(force)) => LostReason::Broken(force),
            (Ended::SessionEnded, operator) => LostReason::SessionEnded(operator),
            (Ended::HandedOver, _) => LostReason::HandedOver,
            (Ended::Expired, _) => LostReason::Expired,
            _ => LostReason::Unknown,
        }
    }
}
