//! The part of a lock's record whose size does not depend on its holders and waiters.

use std::collections::BTreeMap;

use crate::id::{LeaseKey, TicketId};
use crate::machine::state::State;
use crate::machine::state::ended_leases::EndedLease;
use crate::machine::state::extensions::Extensions;
use crate::machine::state::lock::Lock;
use crate::machine::state::requests::EndedRequest;
use crate::machine::state::ticket::Upgrade;
use crate::text::LockName;

/// The counters, the history and the job of a lock in a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordHead {
    pub(super) grants: u64,
    pub(super) revision: u64,
    pub(super) tickets_made: u64,
    /// See [`Lock::without_tickets`].
    pub(super) locks: Vec<(LockName, Lock)>,
    pub(super) upgrades: BTreeMap<TicketId, Upgrade>,
    pub(super) ended_requests: Vec<EndedRequest>,
    pub(super) ended_leases: Vec<(LeaseKey, EndedLease)>,
    /// Without the sections by ticket.
    pub(super) extensions: Extensions,
}

impl RecordHead {
    pub(super) fn of(state: &State, extensions: &Extensions) -> Self {
        RecordHead {
            grants: state.grants,
            revision: state.revision,
            tickets_made: state.tickets_made,
            locks: state
                .locks
                .iter()
                .map(|(name, it)| (name.clone(), it.without_tickets()))
                .collect(),
            upgrades: state.upgrades.clone(),
            ended_requests: state.requests.ended().collect(),
            ended_leases: state.ended_leases.iter().map(|(key, it)| (key, it.clone())).collect(),
            extensions: Extensions {
                nested: Default::default(),
                ticket_attributes: Default::default(),
                history_attributes: extensions.history_attributes.clone(),
                jobs: extensions.jobs.clone(),
                receipts: extensions.receipts.clone(),
                unknown: extensions.unknown.clone(),
                key_dates: Default::default(),
                ..*extensions
            },
        }
    }
}
