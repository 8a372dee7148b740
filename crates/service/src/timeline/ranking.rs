//! Chooses the locks that get a lane, in bounded memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_api::{ActionName, Span, SpanKind};
use tenure_core::limits::LONG_WAIT_MIN;
use tenure_core::{LockName, LockView, WallTime};

use super::span::{self, Range};
use crate::requests::folder_of;

/// If not all locks get a lane, this many of one folder do without a long wait, a break or a failed job.
const ROUTINE_LANES_IN_FOLDER: usize = 3;

/// Why a lock needs a lane; later variants count more. A crashed importer can lose thousands of locks, so those count less
/// than locks that made a client wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// It was used at some time, perhaps within the range.
    Known,
    Held(Duration),
    Waited(Duration),
    Lost,
    WaitedLong(Duration),
    BrokenOrFailed,
}

impl Rank {
    fn of_wait(length: Duration) -> Self {
        if length >= LONG_WAIT_MIN { Rank::WaitedLong(length) } else { Rank::Waited(length) }
    }
}

/// The highest rank of each of the best locks so far.
pub(super) struct Ranking {
    limit: usize,
    /// Length of the prefix below which names fold.
    prefix_bytes: usize,
    ranks: BTreeMap<LockName, Rank>,
    /// The highest rank that was dropped, whatever its folder.
    dropped: Option<Rank>,
    /// Whether a lock that was in use got no lane.
    has_more: bool,
}

impl Ranking {
    pub(super) fn new(limit: usize, prefix: &str) -> Self {
        let prefix_bytes = prefix.len();
        Ranking { limit, prefix_bytes, ranks: BTreeMap::new(), dropped: None, has_more: false }
    }

    /// Adds a span that has ended.
    pub(super) fn add_span(&mut self, name: LockName, span: &Span) {
        let rank = match span::is_incident(span) {
            true if span.run.is_some() || span.ended == Some(ActionName::Broken) => {
                Rank::BrokenOrFailed
            }
            true => Rank::Lost,
            false if span.kind == SpanKind::Wait && !span.standby => {
                Rank::of_wait(span::length(span))
            }
            false => Rank::Held(span::length(span)),
        };
        self.add(name, rank);
    }

    /// Adds the present state of a lock.
    pub(super) fn add_lock(&mut self, lock: &LockView, range: Range, now: WallTime) {
        let began_in_time = |length: &Duration| range.reaches(now.before(*length));
        let held = lock.oldest_hold().filter(began_in_time);
        let waited = lock.longest_wait.filter(began_in_time);
        // A leader holds its lock for as long as an importer, and is worth more.
        let rank = match (waited, held) {
            (Some(length), _) => Rank::of_wait(length),
            (None, Some(_)) if lock.purpose.is_some() => Rank::Waited(Duration::ZERO),
            (None, Some(length)) => Rank::Held(length),
            (None, None) => Rank::Known,
        };
        self.add(lock.name.clone(), rank);
        let runs = lock.last_run.iter().cloned().flat_map(span::of_history);
        runs.filter(|run| range.overlaps(run))
            .for_each(|run| self.add_span(lock.name.clone(), &run));
    }

    fn add(&mut self, name: LockName, rank: Rank) {
        if Some(rank) <= self.dropped {
            return;
        }
        let best = self.ranks.entry(name).or_insert(rank);
        *best = rank.max(*best);
        if self.ranks.len() > 2 * self.limit {
            self.keep_best();
        }
    }

    /// Takes the locks out, best first, each with whether its folder has enough better ones. Those come last.
    fn take_sorted(&mut self) -> Vec<(LockName, Rank, bool)> {
        let mut ranks = Vec::from_iter(std::mem::take(&mut self.ranks));
        ranks.sort_by_key(|(_, rank)| Reverse(*rank));
        let mut counts = BTreeMap::<&str, usize>::new();
        let is_surplus = Vec::from_iter(ranks.iter().map(|(name, rank)| {
            let folder = folder_of(name, self.prefix_bytes).filter(|_| *rank <= Rank::Lost);
            folder.is_some_and(|folder| {
                let count = counts.entry(folder).or_default();
                *count += 1;
                *count > ROUTINE_LANES_IN_FOLDER
            })
        }));
        let marked = ranks.into_iter().zip(is_surplus);
        let mut locks = Vec::from_iter(marked.map(|((name, rank), mark)| (name, rank, mark)));
        locks.sort_by_key(|(_, _, is_surplus)| *is_surplus);
        locks
    }

    fn keep_best(&mut self) {
        let mut locks = self.take_sorted();
        for (_, rank, is_surplus) in locks.drain(self.limit.min(locks.len())..) {
            self.has_more |= rank > Rank::Known;
            self.dropped = self.dropped.max(Some(rank).filter(|_| !is_surplus));
        }
        self.ranks = locks.into_iter().map(|(name, rank, _)| (name, rank)).collect();
    }

    /// The best locks, and whether others were in use.
    pub(super) fn finish(mut self) -> (BTreeSet<LockName>, bool) {
        self.keep_best();
        let folders = self.ranks.keys().map(|name| folder_of(name, self.prefix_bytes));
        // The locks of the only folder hide nothing else.
        let is_crowded = self.has_more && BTreeSet::from_iter(folders).len() > 1;
        let chosen =
            self.take_sorted().into_iter().filter(|(.., is_surplus)| !is_crowded || !is_surplus);
        (chosen.map(|(name, ..)| name).collect(), self.has_more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD_LONG: Rank = Rank::Held(Duration::MAX);

    fn choose(mut ranking: Ranking, locks: impl Iterator<Item = (String, Rank)>) -> (String, bool) {
        for (name, rank) in locks {
            ranking.add(LockName::new(name).unwrap(), rank);
            assert!(ranking.ranks.len() <= 2 * ranking.limit);
        }
        let (chosen, more) = ranking.finish();
        (Vec::from_iter(chosen.iter().map(LockName::as_str)).join(" "), more)
    }

    fn import(count: usize) -> impl Iterator<Item = (String, Rank)> {
        (0..count).map(|number| (format!("import/{number:03}"), HELD_LONG))
    }

    #[test]
    fn best_locks_are_found_among_many() {
        let millis = (0..1_000).map(|number| number * 37 % 1_000);
        let held = millis.map(|it| (format!("lock-{it}"), Rank::Held(Duration::from_millis(it))));
        let locks = held.chain([("lock-1".to_owned(), Rank::BrokenOrFailed)]);
        assert_eq!(choose(Ranking::new(2, ""), locks), ("lock-1 lock-999".to_owned(), true));
    }

    #[test]
    fn large_folder_leaves_room_for_others() {
        let others = [("import/900", Rank::BrokenOrFailed), ("short", Rank::Held(Duration::ZERO))];
        let locks = import(1_000).chain(others.map(|(name, rank)| (name.to_owned(), rank)));
        let expected = "import/000 import/001 import/002 import/900 short".to_owned();
        assert_eq!(choose(Ranking::new(8, ""), locks), (expected, true));
    }

    #[test]
    fn folder_is_not_cut_if_it_fits_or_is_alone() {
        let lanes = |(names, _): (String, bool)| names.split(' ').count();
        let with_other = || import(7).chain([("other".to_owned(), HELD_LONG)]);
        assert_eq!(lanes(choose(Ranking::new(8, ""), with_other())), 8);
        assert_eq!(lanes(choose(Ranking::new(8, "imp"), import(1_000))), 8);
    }
}
