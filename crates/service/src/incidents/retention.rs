//! Decides which stored incidents are deleted.

use std::collections::BTreeMap;

use tenure_api::Incident;
use tenure_core::LockName;

use super::intake::is_redis_expiry;
use crate::key_prefixes::KeyPrefixes;

/// Stored incidents of one kind. Expired Redis keys count as a kind of their own.
pub(super) const STORED_MAX: usize = 1_000;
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
    deleted: Vec<usize>,
}

/// `stored` is sorted, the newest first. The key with the most incidents loses some.
pub(super) fn surplus(stored: &[Incident], keys: &KeyPrefixes) -> Surplus {
    let mut kinds = BTreeMap::<_, BTreeMap<_, KeyIncidents<'_>>>::new();
    for (index, incident) in stored.iter().enumerate() {
        let of_kind = kinds.entry((incident.kind, is_redis_expiry(incident))).or_default();
        let of_key = of_kind.entry(keys.key_of(incident.name.as_str())).or_default();
        of_key.all.push(index);
        of_key.hours.entry(incident.at.0.0 / HOUR_MILLIS).or_default().push(index);
        *of_key.by_lock.entry(&incident.name).or_default() += 1;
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

impl<'a> KeyIncidents<'a> {
    /// Of the fullest hour, one of the most frequent lock, from the middle: so a flood keeps its start and its end, and
    /// displaces nothing of a quiet night or a quiet lock.
    fn delete_one(&mut self, stored: &'a [Incident]) {
        // Of equal hours, the oldest.
        let hour =
            self.hours.values_mut().rev().max_by_key(|it| it.len()).expect("a key has an hour");
        let rank =
            |at: &usize| (self.by_lock[&stored[hour[*at]].name], (hour.len() - at).min(at + 1));
        let index = hour.remove((0..hour.len()).max_by_key(rank).expect("the hour is the fullest"));
        *self.by_lock.entry(&stored[index].name).or_default() -= 1;
        self.all.retain(|other| *other != index);
        self.deleted.push(index);
    }

    fn nearest(&self, deleted: usize, stored: &[Incident]) -> Option<usize> {
        let (newer, older) = self.all.split_at(self.all.partition_point(|it| *it < deleted));
        let distance = |index: &usize| stored[*index].at.0.0.abs_diff(stored[deleted].at.0.0);
        older.first().into_iter().chain(newer.last()).copied().min_by_key(distance)
    }
}
