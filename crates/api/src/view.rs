//! Views of locks and sessions on the wire. No view contains a lease, a handle or a request id.

use std::time::Duration;

use tenure_core::{HistoryEntry, HolderView, LockKind, Sort, WaiterView, limits};

use crate::answer::claim_fields;
use crate::lock::{
    HistoryView, Holder, KindName, LockHolder, LockState, LockView, RecallView, SortName, Waiter,
};
use crate::problem::CycleMember;
use crate::seconds::Seconds;
use crate::service::{LockCounts, Rates, Stats, TopLock};
use crate::session::{HeldGrant, SessionView};
use crate::wall::Timestamp;

/// Clients reduce the longest wait by the time that their request has taken so far.
const UNLIMITED_WAIT_MIN: Duration = limits::WAIT_MAX.saturating_sub(Duration::from_secs(600));

impl From<tenure_core::Holder> for Holder {
    fn from(holder: tenure_core::Holder) -> Self {
        let (mode, permits, weight) = claim_fields(&holder.claim);
        Holder {
            token: holder.token,
            mode,
            permits,
            weight,
            owner: holder.owner,
            session: holder.session,
            note: holder.note,
            held_for: Seconds(holder.held_for),
            expires_in: Seconds(holder.expires_in),
        }
    }
}

impl From<HolderView> for LockHolder {
    fn from(held: HolderView) -> Self {
        LockHolder {
            holder: held.holder.into(),
            key: held.key,
            recall: held.recall.map(RecallView::from),
        }
    }
}

impl From<WaiterView> for Waiter {
    fn from(waiter: WaiterView) -> Self {
        let (mode, permits, weight) = claim_fields(&waiter.claim);
        Waiter {
            position: waiter.position,
            mode,
            permits,
            weight,
            owner: waiter.owner,
            session: waiter.session,
            note: waiter.note,
            waited: Seconds(waiter.waited),
            wait_left: Seconds(waiter.wait_left),
            absent: waiter.absent,
            expected_in: waiter.expected_in.filter(|_| !waiter.is_standby).map(Seconds),
            standby: waiter.is_standby,
            unlimited: waiter.waited + waiter.wait_left >= UNLIMITED_WAIT_MIN,
        }
    }
}

impl From<HistoryEntry> for HistoryView {
    fn from(entry: HistoryEntry) -> Self {
        HistoryView {
            run: entry.run().map(Into::into),
            token: entry.token,
            owner: entry.owner,
            note: entry.note,
            waited: Seconds(entry.waited),
            held: Seconds(entry.held),
            ended: entry.ended.into(),
            ended_ago: Seconds(entry.ended_ago),
            at: Timestamp(entry.at).to_string(),
            by: entry.by,
            why: entry.why,
            key: entry.key,
        }
    }
}

/// Without a cursor: the service adds it.
impl From<tenure_core::LockView> for LockView {
    fn from(mut lock: tenure_core::LockView) -> Self {
        let overdue = lock.is_overdue();
        lock.queue.iter_mut().filter(|_| overdue).for_each(|waiter| waiter.expected_in = None);
        LockView {
            name: lock.name,
            state: match lock.state {
                tenure_core::LockState::Free => LockState::Free,
                tenure_core::LockState::Held => LockState::Held,
            },
            kind: match lock.kind {
                LockKind::Plain => KindName::Plain,
                LockKind::Semaphore => KindName::Semaphore,
            },
            permits: lock.permits,
            latest_token: lock.latest_token,
            opens_in: Seconds(lock.opens_in),
            holders: lock.holders.into_iter().map(LockHolder::from).collect(),
            queue_length: lock.queue_length,
            queue: lock.queue.into_iter().map(Waiter::from).collect(),
            history: lock.history.into_iter().map(HistoryView::from).collect(),
            cursor: None,
            purpose: lock.purpose.map(Into::into),
            standby: Some(lock.standby).filter(|count| *count > 0),
            longest_wait: lock.longest_wait.map(Seconds),
            overdue,
            last_run: lock.last_run.map(HistoryView::from),
        }
    }
}

impl SessionView {
    /// A session at `node`.
    pub fn of(session: tenure_core::SessionView, node: u64) -> Self {
        let grant = |(name, token)| HeldGrant { name, token };
        SessionView {
            id: session.id,
            note: session.note,
            key: session.key,
            node,
            ttl: Seconds(session.ttl),
            idle_for: Seconds(session.idle_for),
            expires_in: Seconds(session.expires_in),
            grants: session.grants.into_iter().map(grant).collect(),
            waits: session.waits,
            grant_count: session.grant_count,
            wait_count: session.wait_count,
            rows: session.rows,
        }
    }
}

impl From<tenure_core::CycleMember> for CycleMember {
    fn from(member: tenure_core::CycleMember) -> Self {
        CycleMember {
            name: member.name.to_string(),
            owner: member.owner.to_string(),
            session: member.session.map(|id| id.to_string()),
            note: member.note.map(|note| note.to_string()),
            waits_for: member.waits_for.to_string(),
        }
    }
}

impl From<SortName> for Sort {
    fn from(sort: SortName) -> Self {
        match sort {
            SortName::Name => Sort::Name,
            SortName::Waiters => Sort::Waiters,
            SortName::HeldFor => Sort::HeldFor,
        }
    }
}

impl Stats {
    /// The number of locks in `top`.
    pub const TOP_MAX: usize = 10;

    /// The counts with the rates of the server and the locks with the longest queues.
    pub fn of(
        stats: &tenure_core::Stats,
        rates: Rates,
        top: impl IntoIterator<Item = tenure_core::LockView>,
    ) -> Self {
        let top = top.into_iter();
        Stats {
            locks: LockCounts { held: stats.held, waited: stats.waited, idle: stats.idle },
            waiters: stats.waiters,
            sessions: stats.sessions,
            rows: stats.rows,
            rates,
            oldest_wait: Seconds(stats.oldest_wait),
            top: top.map(|lock| TopLock { name: lock.name, waiters: lock.queue_length }).collect(),
        }
    }
}
