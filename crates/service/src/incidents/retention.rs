//! Decides which stored incidents are deleted.

use std::collections::BTreeMap;

use tenure_api::Incident;
use tenure_core::LockName;

use super::intake::is_redis_expiry;
use super::runs::is_failed_or_missed_run;
use crate::key_prefixes::KeyPrefixes;

/// Stored incidents of one kind. Expired Redis keys count as a kind of their own.
pub(super) const STORED_MAX: usize = 1_000;
/// A job with more stored runs loses some before any other lock of its key does.
const QUIET_JOB_RUNS_MAX: usize = 10;
const HOUR_MILLIS: u64 = 3_600_000;

/// The incidents that are too many, by their positions in a list.
#[derive(Debug, Default)]
pub(super) struct Surplus {
    pub(super) deleted: Vec<usize>,
    /// Their remaining neighbours, which get `limit_reached`.
    pub(super) marked: Vec<usize>,
}

/// The positions of the incidents of one kind and one API key.
#[derive(Default)]
struct KeyIncidents<'a> {
    all: Vec<usize>,
    hours: BTreeMap<u64, Vec<usize>>,
    by_lock: BTreeMap<&'a LockName, usize>,
    runs_by_job: BTreeMap<&'a LockName, Vec<usize>>,
    deleted: Vec<usize>,
}

/// `stored` is sorted, the newest first. The key with the most incidents loses some.
pub(super) fn surplus(stored: &[Incident], keys: &KeyPrefixes) -> Surplus {
    let mut kinds = BTreeMap::<_, BTreeMap<_, KeyIncidents<'_>>>::new();
    for (index, incident) in stored.iter().enumerate() {
        let of_kind = kinds.entry((incident.kind, is_redis_expiry(incident))).or_default();
        let of_key = of_kind.entry(keys.key_of(incident.name.as_str())).or_default();
        of_key.all.push(index);
        of_key.hours.entry(hour_of(incident)).or_default().push(index);
        *of_key.by_lock.entry(&incident.name).or_default() += 1;
        if is_failed_or_missed_run(incident) {
            of_key.runs_by_job.entry(&incident.name).or_default().push(index);
        }
    }
    let mut surplus = Surplus::default();
    for mut of_kind in kinds.into_values() {
        for _ in STORED_MAX..of_kind.values().map(|it| it.all.len()).sum() {
            let fullest = of_kind.values_mut().max_by_key(|it| it.all.len());
            fullest.expect("a kind has a key").delete_one(stored);
        }
        for of_key in of_kind.into_values() {
            surplus
                .marked
                .extend(of_key.deleted.iter().filter_map(|it| of_key.nearest(*it, stored)));
            surplus.deleted.extend(of_key.deleted);
        }
    }
    surplus.marked.retain(|index| !stored[*index].limit_reached);
    surplus.marked.sort_unstable();
    surplus.marked.dedup();
    surplus
}

fn hour_of(incident: &Incident) -> u64 {
    incident.at.0.0 / HOUR_MILLIS
}

impl<'a> KeyIncidents<'a> {
    fn delete_one(&mut self, stored: &'a [Incident]) {
        let index = self.frequent_run(stored).unwrap_or_else(|| self.one_of_fullest_hour(stored));
        let incident = &stored[index];
        *self.by_lock.entry(&incident.name).or_default() -= 1;
        let lists = [
            Some(&mut self.all),
            self.hours.get_mut(&hour_of(incident)),
            self.runs_by_job.get_mut(&incident.name),
        ];
        lists.into_iter().flatten().for_each(|list| list.retain(|other| *other != index));
        self.deleted.push(index);
    }

    /// Of the job with the most runs, the one whose neighbours are closest. A job that fails for days fills no single
    /// hour.
    fn frequent_run(&self, stored: &[Incident]) -> Option<usize> {
        let frequent = self.runs_by_job.values().filter(|runs| runs.len() > QUIET_JOB_RUNS_MAX);
        let gap = |three: &&[usize]| stored[three[0]].at.0.since(stored[three[2]].at.0);
        Some(frequent.max_by_key(|runs| runs.len())?.windows(3).rev().min_by_key(gap)?[1])
    }

    /// Of the fullest hour, one of the most frequent lock, from the middle: so a flood keeps its start and its end, and
    /// displaces nothing of a quiet night or a quiet lock.
    fn one_of_fullest_hour(&self, stored: &[Incident]) -> usize {
        // Of equal hours, the oldest.
        let hour = self.hours.values().rev().max_by_key(|it| it.len()).expect("a key has an hour");
        let rank =
            |at: &usize| (self.by_lock[&stored[hour[*at]].name], (hour.len() - at).min(at + 1));
        hour[(0..hour.len()).max_by_key(rank).expect("the hour is the fullest")]
    }

    fn nearest(&self, deleted: usize, stored: &[Incident]) -> Option<usize> {
        let (newer, older) = self.all.split_at(self.all.partition_point(|it| *it < deleted));
        let distance = |index: &usize| stored[*index].at.0.0.abs_diff(stored[deleted].at.0.0);
        older.first().into_iter().chain(newer.last()).copied().min_by_key(distance)
    }
}
