//! The state of the machine, and the indexes over it.

pub(crate) mod api_key;
pub(crate) mod deadlines;
pub(crate) mod ended_leases;
pub(crate) mod extensions;
pub(crate) mod lock;
pub(crate) mod nested;
pub(crate) mod packed_map;
pub(crate) mod receipts;
pub(crate) mod requests;
pub(crate) mod sequences;
pub(crate) mod session;
mod sorted_map;
pub(crate) mod tables;
pub(crate) mod ticket;
pub(crate) mod ticket_set;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::id::{LeaseKey, SessionId, TicketId};
use crate::text::{KeyName, LockName};
use crate::time::{Time, WallTime};
use crate::view::Usage;
use api_key::StoredKey;
use deadlines::Deadlines;
use ended_leases::EndedLeases;
use lock::Lock;
use packed_map::PackedMap;
use requests::Requests;
use session::{EndedSessions, Session};
use tables::RowIndex;
use ticket::{OwnerKey, Ticket, Upgrade};
use ticket_set::TicketSet;

/// The content of a snapshot, together with tables and extensions. It is encoded by position, so neither it nor a type
/// in it can gain a field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct State {
    pub(super) now: Time,
    pub(super) wall: WallTime,
    pub(super) epoch: u64,
    /// How far the last token is above the beginning of the epoch.
    pub(super) grants: u64,
    pub(super) revision: u64,
    pub(super) tickets_made: u64,
    pub(super) sessions_made: u64,
    pub(crate) locks: PackedMap<LockName, Lock>,
    pub(super) tickets: PackedMap<TicketId, Ticket>,
    pub(super) upgrades: BTreeMap<TicketId, Upgrade>,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    pub(super) requests: Requests,
    pub(super) ended_leases: EndedLeases,
    pub(super) ended_sessions: EndedSessions,
    /// Locks with the time at which they became idle, oldest first. Some of them may be busy again.
    pub(super) idle: VecDeque<(Time, LockName)>,
    pub(super) keys: BTreeMap<KeyName, StoredKey>,
}

/// Indexes that are rebuilt from the state. The hash maps are never iterated, because their order is not
/// deterministic.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    /// Tickets by the hash of their lease.
    pub(super) leases: HashMap<LeaseKey, TicketId>,
    /// Owners that can have several tickets.
    pub(super) owners: HashMap<OwnerKey, OwnerTickets>,
    pub(super) deadlines: Deadlines,
    pub(super) usage: BTreeMap<KeyName, Usage>,
    /// Granted tickets, oldest grant first.
    pub(super) granted: PackedMap<(Time, TicketId), ()>,
    /// Waiting tickets in order of arrival.
    pub(super) waiting: BTreeSet<TicketId>,
    /// How many of them are [not counted](crate::PoolRequest::is_uncounted).
    pub(super) uncounted_waiters: usize,
    /// Those that wait for a pool under another grant, by the lease of that grant.
    pub(super) nested_pool_waiters: BTreeSet<(LeaseKey, TicketId)>,
    /// Waiting tickets whose clients have been disconnected for too long.
    pub(super) passed_over: BTreeSet<TicketId>,
    /// Tickets in sessions that are in their grace period, or passed over.
    pub(super) disconnected: BTreeSet<(SessionId, TicketId)>,
    pub(super) idle_locks: usize,
    pub(super) held_locks: usize,
    /// Locks with waiters.
    pub(super) waited_locks: BTreeSet<LockName>,
    /// Locks that a scheduled job has held. Another client may have held some of them since.
    pub(super) job_locks: BTreeSet<LockName>,
    /// Of a single record: the jobs in all other records.
    pub(super) other_jobs: usize,
    pub(super) rows: RowIndex,
}

/// The tickets that one owner holds and waits for. Upgrades are listed by their own id.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnerTickets {
    pub(super) held: TicketSet,
    pub(super) waiting: TicketSet,
}
