//! Optional data of a request, which stays with its grant, its changes and its history entry.

use std::sync::Arc;

use crate::id::{LeaseKey, Token};
use crate::purpose::{Place, Purpose, RunEnd};
use crate::sections::{Sections, sections};
use crate::time::WallTime;

sections! {
    /// Optional data of a request and its grant. A plain lock has none.
    pub struct Attributes {
        /// What the lock is used for.
        1 => purpose: Option<Purpose>,
        /// Whether a candidate held another lock when it sent the request, as a leader does.
        2 => has_other_lock: bool,
        /// The end of the run as its holder has reported it. A new note withdraws the report.
        3 => outcome: Option<RunEnd>,
        /// A copy of the Redis value in the note. Before format version 9, details count only beside it.
        4 => redis_value: Option<Arc<[u8]>>,
        /// Whether Redis clients see no TTL. A new TTL ends that.
        5 => has_no_ttl: bool,
        // 6 is the start of a job in a stored command.
        /// Whether the grant was for a run that its client has not begun.
        7 => has_not_begun: bool,
        /// What the Redis port stores beside the value, in its own encoding. A plain string has none.
        8 => redis_details: Option<Arc<[u8]>>,
        // 9 has the terms of a start in a stored command.
        /// Set if a start of a job waits, or has waited, with this request.
        10 => place: Option<Place>,
        /// Whether the run of a client that sends no start counts even if it is cancelled at once.
        11 => counts_if_cancelled: bool,
        /// Whether `once` of a client library has sent it. Then a release of the lease finishes the run, and a job that it
        /// creates without a start can be [forgotten](crate::job::JobAction::Forget).
        12 => is_of_once: bool,
        /// After a release, the lock stays unavailable until this date. Unlike other delays, it counts time without a server.
        13 => opens_at: Option<WallTime>,
        /// In a database, the grant that the request [runs under](crate::Acquire::under). That grant is usually in another
        /// record, and may have ended. Records of every format version store this attribute.
        14 => outer_lease: Option<LeaseKey>,
        /// Whether a [request for a pool](crate::PoolRequest) was cancelled because another member was granted. Only changes
        /// have this attribute.
        15 => is_superseded: bool,
        /// Whether an upgrade stores [`Self::first_token`]. Only a [`Convert`](crate::Convert) has this attribute.
        16 => keeps_first_token: bool,
        /// The lowest token of the grant before its first upgrade. It tells an upgrade from a second grant to the same
        /// request after a lost write. No rule reads it, so it does no harm that earlier programs do not store it.
        17 => first_token: Option<Token>,
    }
}

impl Attributes {
    /// Whether the request waits, or has waited, to become the leader or to retry a run. That lasts for as long as the
    /// holder is healthy, and is no sign of a problem.
    pub fn is_standby(&self) -> bool {
        self.purpose == Some(Purpose::Election) && !self.has_other_lock
            || self.place.is_some_and(|place| place.is_standby)
    }

    /// How an ended grant ended, if it was a run of a scheduled job.
    pub fn run(&self, is_released: bool) -> Option<RunEnd> {
        let unreported = if is_released { RunEnd::Finished } else { RunEnd::Stopped };
        (self.purpose == Some(Purpose::Job) && !self.has_not_begun)
            .then(|| self.outcome.unwrap_or(unreported))
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Attributes::default()
    }

    /// Those that a format version without sections stores.
    pub(crate) fn without_sections(&self) -> Self {
        Attributes { outer_lease: self.outer_lease, ..Attributes::default() }
    }

    /// What history entries keep.
    pub(crate) fn for_history(&self) -> Option<Self> {
        Attributes { outer_lease: None, ..self.clone() }.for_changes()
    }

    /// What changes keep.
    pub(crate) fn for_changes(&self) -> Option<Self> {
        Some(Attributes {
            redis_value: None,
            redis_details: None,
            has_no_ttl: false,
            counts_if_cancelled: false,
            is_of_once: false,
            ..self.clone()
        })
        .filter(|kept| !kept.is_empty())
    }

    /// Takes over each field of `newer` that has not its default value.
    pub(crate) fn merge(&mut self, newer: &Attributes) {
        let mut sections = Sections::from(&*self);
        sections.merge(newer.into());
        *self = sections.try_into().expect("the sections were just encoded");
    }
}

/// A grant as the Redis port sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisKey {
    /// Its value.
    pub value: Arc<[u8]>,
    /// See [`Attributes::has_no_ttl`].
    pub has_no_ttl: bool,
    /// See [`Attributes::redis_details`].
    pub details: Option<Arc<[u8]>>,
}
