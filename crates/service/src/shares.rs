//! The limits of the whole server, and what the open requests of each API key have reserved of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use tenure_core::{KeyName, Share, Tally};
use tenure_runtime::Moment;

use crate::key_prefixes::KeyPrefixes;

/// A limit that keys share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SharedLimit {
    Sessions,
    Waiters,
    RequestIds,
    Tables,
    Rows,
    RowBytes,
    Jobs,
    Consumers,
}

impl SharedLimit {
    /// Its name in errors, the log and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            SharedLimit::Sessions => "sessions",
            SharedLimit::Waiters => "waiters",
            SharedLimit::RequestIds => "request_ids",
            SharedLimit::Tables => "tables",
            SharedLimit::Rows => "rows",
            SharedLimit::RowBytes => "row_bytes",
            SharedLimit::Jobs => "jobs",
            SharedLimit::Consumers => "consumers",
        }
    }
}

/// What a request needs of a limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) limit: SharedLimit,
    pub(crate) max: usize,
    /// The part of `max` that is only for ending what is granted.
    pub(crate) reserve: usize,
    /// At least 1.
    pub(crate) amount: usize,
    /// What all keys use.
    pub(crate) total: usize,
    /// What the key uses; `None`: the limit is not divided.
    pub(crate) own: Option<usize>,
}

/// Why a demand is not met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// No key gets more.
    Total,
    /// The rest is for other keys.
    Share,
}

impl Demand {
    /// One more of a limit that is not divided.
    pub(crate) fn one(limit: SharedLimit, max: usize, total: usize) -> Self {
        Demand { limit, max, reserve: 0, amount: 1, total, own: None }
    }

    pub(crate) fn check(self) -> Result<(), Shortage> {
        // The last unit decides.
        let (max, total) = (self.max - self.reserve, self.total + self.amount - 1);
        let own = self.own.map_or(0, |own| own + self.amount - 1);
        if total >= max {
            return Err(Shortage::Total);
        }
        Share { max, total, own }.has_room().then_some(()).ok_or(Shortage::Share)
    }
}

/// What each key had stored when it was last counted.
#[derive(Debug)]
pub(crate) struct StoredCounts {
    pub(crate) by_limit: Arc<BTreeMap<SharedLimit, Tally>>,
    pub(crate) prefixes: Arc<KeyPrefixes>,
    pub(crate) expires: Moment,
}

/// What one server knows about the shares.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    /// Without it, any number of concurrent requests would pass the same check.
    reserved: Mutex<BTreeMap<SharedLimit, Tally>>,
    /// Locked while it is counted.
    pub(crate) stored: tokio::sync::Mutex<Option<StoredCounts>>,
    /// How many further request ids need no check.
    pub(crate) unchecked_ids: AtomicUsize,
}

impl Shares {
    /// Reserves the amount, if there is room for it beside the other reservations.
    pub(crate) fn reserve(
        &self,
        key: Option<&KeyName>,
        demand: Demand,
    ) -> Result<Reservation<'_>, Shortage> {
        let mut reserved = self.reserved.lock();
        let tally = reserved.entry(demand.limit).or_default();
        let own = demand.own.map(|own| own + tally.of(key));
        Demand { total: demand.total + tally.total(), own, ..demand }.check()?;
        tally.add(key, demand.amount);
        Ok(Reservation {
            shares: self,
            limit: demand.limit,
            key: key.cloned(),
            amount: demand.amount,
        })
    }

    /// Reserves the amount if the key would get it even if all that is used were its own. That needs no count by key.
    pub(crate) fn reserve_if_plenty(
        &self,
        key: Option<&KeyName>,
        demand: Demand,
    ) -> Option<Reservation<'_>> {
        self.reserve(key, Demand { own: Some(demand.total), ..demand }).ok()
    }
}

/// Counts towards a limit until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation<'a> {
    shares: &'a Shares,
    limit: SharedLimit,
    key: Option<KeyName>,
    amount: usize,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut reserved = self.shares.reserved.lock();
        reserved.entry(self.limit).or_default().subtract(self.key.as_ref(), self.amount);
    }
}
