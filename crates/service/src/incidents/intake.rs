//! Decides which changes are incidents, merges repeats, and bounds their rate. Each kind has its own bounds, so that waits
//! never displace a break, and API keys share them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tenure_api::{ActionName, Incident, IncidentKind};
use tenure_core::{
    Action, Change, KeyName, LockChange, LockName, Note, RunEnd, Share, WallTime, marks,
};

use super::runs::is_failed_or_missed_run;
use crate::key_prefixes::KeyPrefixes;

/// A client that gives up sooner only tries the lock.
const GIVEN_UP_WAIT_MIN: Duration = Duration::from_millis(500);
/// Incidents of one kind in a minute.
pub(super) const PER_MINUTE_MAX: usize = 100;
/// Incidents of one kind and one lock in a minute.
pub(super) const PER_LOCK_MAX: usize = 20;
/// The same for the runs of a job.
pub(super) const PER_JOB_MAX: usize = 3;
/// Runs that were handed over, and whose next grant has not expired yet.
const HANDED_OVER_MAX: usize = 100;
/// Expired Redis keys in a minute.
pub(super) const REDIS_PER_MINUTE_MAX: usize = 10;
/// The first incident of a key in a minute is accepted beyond those bounds, up to this one.
const WITH_FIRSTS_MAX: usize = 500;
/// Minutes of one kind that wait to be stored, or for repeats.
const MINUTES_MAX: usize = 5;
const MINUTE_MILLIS: u64 = 60_000;

/// Whether a request has waited, and left the queue without the lock.
pub fn has_given_up(change: &LockChange) -> bool {
    change.is_given_up() && has_waited(change, GIVEN_UP_WAIT_MIN)
}

/// The changes without the grants that hand-overs have made. Such a grant repeats the wait of the one that it replaces.
pub fn without_takeovers(changes: &[Change]) -> impl Iterator<Item = &Change> {
    let mut handed_over = BTreeSet::new();
    changes.iter().filter(move |change| match change {
        Change::Lock(lock) if lock.action == Action::HandedOver => {
            handed_over.insert(&lock.name);
            true
        }
        Change::Lock(lock) if lock.action == Action::Granted => !handed_over.remove(&lock.name),
        _ => true,
    })
}

pub(super) fn kind_of(change: &LockChange, long_wait: Duration) -> Option<IncidentKind> {
    let has_not_begun = change.attributes.as_ref().is_some_and(|it| it.has_not_begun);
    // A run that is broken or lost keeps that kind: servers of earlier versions store it under the same key.
    match change.action {
        Action::Broken => Some(IncidentKind::Broken),
        Action::SessionEnded if change.by.is_some() => Some(IncidentKind::Broken),
        Action::SessionEnded | Action::Expired | Action::Granted if has_not_begun => None,
        Action::SessionEnded | Action::Expired => Some(IncidentKind::Lost),
        Action::Granted if change.is_of_pool() => None,
        Action::Granted if has_waited(change, long_wait) => Some(IncidentKind::LongWait),
        _ if change.run_end().is_some_and(|end| end != RunEnd::Finished) => {
            Some(IncidentKind::JobFailed)
        }
        _ => has_given_up(change).then_some(IncidentKind::GaveUp),
    }
}

fn has_waited(change: &LockChange, span: Duration) -> bool {
    u128::from(change.micros) > span.as_micros() && !change.is_standby()
}

/// Whether it is the expiry of a Redis key. Many are meant to expire, and no server can tell which.
pub(super) fn is_redis_expiry(incident: &Incident) -> bool {
    incident.ended == ActionName::Expired
        && incident.note.as_ref().is_some_and(marks::is_redis_note)
}

/// Minutes go by the times of the changes, so that all servers merge and drop the same incidents.
pub(super) fn minute_of(at: WallTime) -> u64 {
    at.0 / MINUTE_MILLIS
}

/// The incidents of the last minutes.
#[derive(Debug, Default)]
pub(super) struct Intake {
    /// By [`is_redis_expiry`] and kind, which is the order in which they are stored.
    minutes: BTreeMap<(bool, IncidentKind), VecDeque<Minute>>,
    handed_over: VecDeque<(LockName, Option<Note>)>,
    /// The number of incidents that were given up and are not reported yet.
    pub(super) dropped: u64,
}

#[derive(Debug)]
struct Minute {
    number: u64,
    entries: Vec<IntakeEntry>,
}

#[derive(Debug)]
struct IntakeEntry {
    incident: Incident,
    /// The time of the incident can be that of another machine.
    seen_at: WallTime,
    key: Option<KeyName>,
    is_due: bool,
    /// Its count when it was last taken.
    taken: u64,
}

impl Intake {
    /// Returns false if a limit has dropped it, unless it is the expiry of a Redis key.
    pub(super) fn add(&mut self, incident: Incident, keys: &KeyPrefixes, now: WallTime) -> bool {
        if self.track_hand_over(&incident) || self.has_missed_runs(&incident) {
            return true;
        }
        let (is_redis, number) = (is_redis_expiry(&incident), minute_of(incident.at.0));
        let minutes = self.minutes.entry((is_redis, incident.kind)).or_default();
        let index = minutes.iter().position(|it| it.number == number).unwrap_or_else(|| {
            minutes.push_back(Minute { number, entries: Vec::new() });
            minutes.len() - 1
        });
        let max = if is_redis { REDIS_PER_MINUTE_MAX } else { PER_MINUTE_MAX };
        let is_accepted = minutes[index].add(incident, keys, max, now) || is_redis;
        let old = minutes.drain(..minutes.len().saturating_sub(MINUTES_MAX));
        let unstored = old.flat_map(|it| it.entries).map(|it| it.incident.count - it.taken);
        self.dropped += u64::from(!is_accepted) + unstored.sum::<u64>();
        is_accepted
    }

    /// The next one to store, with the time at which it was seen: breaks first, then losses.
    pub(super) fn take(&mut self) -> Option<(Incident, WallTime)> {
        let entry = self.entries().find(|entry| entry.is_due)?;
        (entry.is_due, entry.taken) = (false, entry.incident.count);
        Some((entry.incident.clone(), entry.seen_at))
    }

    /// Lets those be stored again whose count has risen.
    pub(super) fn flush_repeats(&mut self) {
        self.entries().for_each(|entry| entry.is_due |= entry.taken < entry.incident.count);
    }

    /// A client that exits during a run hands its lock over to a grant that is meant to expire. Returns true for that
    /// expiry, because the run has its incident.
    fn track_hand_over(&mut self, incident: &Incident) -> bool {
        let Incident { name, note, ended, .. } = incident;
        if *ended == ActionName::HandedOver {
            self.handed_over.truncate(HANDED_OVER_MAX - 1);
            self.handed_over.push_front((name.clone(), note.clone()));
        }
        if *ended != ActionName::Expired {
            return false;
        }
        let index = self.handed_over.iter().position(|it| (&it.0, &it.1) == (name, note));
        index.and_then(|index| self.handed_over.remove(index)).is_some()
    }

    /// A start that is repeated reports the same missed runs again.
    fn has_missed_runs(&mut self, incident: &Incident) -> bool {
        incident.kind == IncidentKind::JobMissed
            && self.entries().map(|entry| &entry.incident).any(|it| {
                (it.kind, &it.name, it.token) == (incident.kind, &incident.name, incident.token)
            })
    }

    fn entries(&mut self) -> impl Iterator<Item = &mut IntakeEntry> {
        self.minutes.values_mut().flatten().flat_map(|minute| &mut minute.entries)
    }
}

impl Minute {
    fn add(
        &mut self,
        incident: Incident,
        keys: &KeyPrefixes,
        max: usize,
        seen_at: WallTime,
    ) -> bool {
        if let Some(earlier) = self.entry_that_counts(&incident, max) {
            earlier.incident.count += 1;
            return true;
        }
        let (key, total) = (keys.key_of(incident.name.as_str()).cloned(), self.entries.len());
        let own = self.entries.iter().filter(|entry| entry.key == key).count();
        let share = Share { max, total, own: if keys.is_empty() { 0 } else { own } };
        if share.has_room() || own == 0 && total < WITH_FIRSTS_MAX {
            self.entries.push(IntakeEntry { incident, seen_at, key, is_due: true, taken: 0 });
            return true;
        }
        if let Some(last) = self.entries.iter_mut().rfind(|entry| entry.key == key) {
            last.is_due |= !std::mem::replace(&mut last.incident.limit_reached, true);
        }
        false
    }

    /// The entry of the same lock and client, or the lock's last one if it gets no more. The second half of `max` is for
    /// locks that have none.
    fn entry_that_counts(&mut self, incident: &Incident, max: usize) -> Option<&mut IntakeEntry> {
        let is_half_full = self.entries.len() >= max / 2;
        let lock_max = if is_failed_or_missed_run(incident) { PER_JOB_MAX } else { PER_LOCK_MAX };
        let mut of_lock =
            Vec::from_iter(self.entries.iter_mut().filter(|it| it.incident.name == incident.name));
        match of_lock.iter().position(|it| is_repeat(&it.incident, incident)) {
            Some(index) => Some(of_lock.swap_remove(index)),
            None if is_half_full || of_lock.len() >= lock_max => of_lock.pop(),
            None => None,
        }
    }
}

/// What an operator does is never a repeat.
fn is_repeat(earlier: &Incident, later: &Incident) -> bool {
    earlier.by.is_none() && later.by.is_none() && client_of(earlier) == client_of(later)
}

/// The libraries name the process in the note, and may use a new owner for each request.
fn client_of(incident: &Incident) -> Option<&str> {
    let owner = (!incident.owner.is_anonymous()).then(|| incident.owner.as_str());
    incident.note.as_ref().map(Note::as_str).or(owner)
}
