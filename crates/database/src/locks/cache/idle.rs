//! What a server keeps of a lock that is not in use: enough for lists, and to find it by an ended lease. All else needs a read.

use std::time::Duration;

use tenure_core::{
    LeaseKey, LockKind, LockName, LockView, Machine, Occupancy, Page, Permits, RecordProgress,
    Revision,
};

use crate::locks::cache::remembered::Remembered;
use crate::locks::cache::snapshot::{RecordSnapshot, RecordSummary};

#[derive(Debug)]
pub(crate) struct IdleLock {
    /// The revision of the record.
    pub(crate) order: u64,
    /// The number of the last resync in or after which the record was seen.
    pub(crate) resync: u32,
    /// False for a semaphore that keeps its size.
    is_available: bool,
    leases: Box<[LeaseKey]>,
    progress: RecordProgress,
    /// `None`: the record has no lock, for example only a cancelled request.
    listed: Option<ListedFields>,
}

/// The fields in which a list shows an idle lock differently from an unknown one.
#[derive(Clone, Copy, Debug)]
struct ListedFields {
    kind: LockKind,
    permits: Permits,
    revision: Revision,
    longest_hold: Option<Duration>,
}

impl IdleLock {
    pub(crate) fn of(
        name: &LockName,
        snapshot: &RecordSnapshot,
        summary: &RecordSummary,
        resync: u32,
    ) -> Self {
        let machine = snapshot.open();
        let is_available = machine.occupancy(name) == Occupancy::Available;
        let view = machine.locks(&Page::by_name("", "", 1)).pop();
        let listed = view.map(|LockView { kind, permits, revision, longest_hold, .. }| {
            ListedFields { kind, permits, revision, longest_hold }
        });
        let leases = summary.ended_leases.clone();
        let progress = summary.state.progress();
        IdleLock { order: snapshot.order(), resync, is_available, leases, progress, listed }
    }

    pub(crate) fn remembered(&self) -> Remembered {
        Remembered::Idle { order: self.order, progress: self.progress }
    }

    /// What it adds to the index.
    pub(crate) fn summary(&self) -> RecordSummary {
        RecordSummary {
            ended_leases: self.leases.clone(),
            unused: true,
            ..RecordSummary::default()
        }
    }

    pub(crate) fn occupancy(&self) -> Occupancy {
        match self.is_available {
            true => Occupancy::Available,
            false => Occupancy::Blocked { opens_in: Duration::ZERO },
        }
    }

    pub(crate) fn view(&self, name: &LockName) -> Option<LockView> {
        let ListedFields { kind, permits, revision, longest_hold } = self.listed?;
        let latest_token = Some(self.progress.token).filter(|token| token.get() > 0);
        let unknown = Machine::default().lock(name);
        Some(LockView { kind, permits, latest_token, revision, longest_hold, ..unknown })
    }
}
