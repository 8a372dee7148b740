//! Deliberate bugs of a backend: the simulation tests that its checks find them.

use std::borrow::Cow;

use tenure_core::resource::Begin;
use tenure_core::{LockName, Occupancy};
use tenure_database::{Database, InjectedBug};

use crate::Backend;

impl dyn Backend {
    /// A begin, without its request id if the backend has that bug.
    pub(crate) fn with_bug<'a>(&self, begin: &'a Begin) -> Cow<'a, Begin> {
        match self.has_bug(InjectedBug::BeginsAgain) {
            true => Cow::Owned(Begin { request: None, ..begin.clone() }),
            false => Cow::Borrowed(begin),
        }
    }

    /// The lease that was read, or the present one of the lock if the backend has that bug.
    pub(crate) fn lease_with_bug(&self, name: &LockName, read: [u8; 32]) -> [u8; 32] {
        let database = self.downcast_ref().filter(|_| self.has_bug(InjectedBug::AmendsAnyValue));
        match database.map(|database: &Database| database.observed_occupancy(name)) {
            Some(Occupancy::Held(holder)) => holder.hashed_lease.unwrap_or(read),
            _ => read,
        }
    }

    pub(crate) fn has_bug(&self, bug: InjectedBug) -> bool {
        self.downcast_ref().and_then(Database::injected_bug) == Some(bug)
    }
}
