//! Decides which changes are incidents, and bounds their rate. Each kind has its own bounds, so that waits never
//! displace a break.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tenure_api::{Incident, IncidentKind};
use tenure_core::{Action, LockChange, LockName, WallTime};

/// A client that gives up sooner only tries the lock.
const GIVEN_UP_WAIT_MIN: Duration = Duration::from_millis(500);
/// Incidents of one kind in a minute.
pub(super) const PER_MINUTE_MAX: usize = 100;
/// Incidents of one kind and one lock in a minute.
pub(super) const PER_LOCK_MAX: usize = 20;
/// Incidents of one kind that wait to be stored.
const PENDING_MAX: usize = 500;

/// Whether a request has waited, and left the queue without the lock.
pub fn has_given_up(change: &LockChange) -> bool {
    change.action == Action::Left && has_waited(change, GIVEN_UP_WAIT_MIN)
}

pub(super) fn kind_of(change: &LockChange, long_wait: Duration) -> Option<IncidentKind> {
    match change.action {
        Action::Broken => Some(IncidentKind::Broken),
        Action::SessionEnded if change.by.is_some() => Some(IncidentKind::Broken),
        Action::SessionEnded | Action::Expired => Some(IncidentKind::Lost),
        Action::Granted if has_waited(change, long_wait) => Some(IncidentKind::LongWait),
        _ => has_given_up(change).then_some(IncidentKind::GaveUp),
    }
}

fn has_waited(change: &LockChange, span: Duration) -> bool {
    u128::from(change.micros) > span.as_micros() && !change.is_standby()
}

/// The incidents that are not stored yet.
#[derive(Debug, Default)]
pub(super) struct Intake {
    kinds: BTreeMap<IncidentKind, KindIntake>,
    /// The number of incidents that were given up in this minute.
    pub(super) dropped: u64,
}

#[derive(Debug, Default)]
struct KindIntake {
    /// Each with the time at which it was seen. Its own time can be that of another machine.
    pending: VecDeque<(Incident, WallTime)>,
    accepted: usize,
    accepted_by_lock: BTreeMap<LockName, usize>,
}

impl Intake {
    pub(super) fn add(&mut self, kind: IncidentKind, change: &LockChange, now: WallTime) {
        let of_kind = self.kinds.entry(kind).or_default();
        if of_kind.is_full(&change.name) {
            self.dropped += 1;
        } else if let Some(mut incident) = Incident::of(kind, change) {
            of_kind.accepted += 1;
            *of_kind.accepted_by_lock.entry(change.name.clone()).or_default() += 1;
            incident.limit_reached = of_kind.is_full(&change.name);
            of_kind.pending.push_back((incident, now));
        }
    }

    /// The next one to store: breaks first, then losses.
    pub(super) fn take(&mut self) -> Option<(Incident, WallTime)> {
        self.kinds.values_mut().find_map(|of_kind| of_kind.pending.pop_front())
    }

    /// Returns the number of incidents that the last minute has dropped.
    pub(super) fn begin_minute(&mut self) -> u64 {
        for of_kind in self.kinds.values_mut() {
            of_kind.accepted = 0;
            of_kind.accepted_by_lock.clear();
        }
        std::mem::take(&mut self.dropped)
    }
}

impl KindIntake {
    fn is_full(&self, name: &LockName) -> bool {
        self.accepted == PER_MINUTE_MAX
            || self.pending.len() == PENDING_MAX
            || self.accepted_by_lock.get(name) == Some(&PER_LOCK_MAX)
    }
}
