//! Chooses the locks that get a lane, in bounded memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_api::{ActionName, Span, SpanKind};
use tenure_core::{LockName, LockView, WallTime};

use super::span::{self, Range};

/// Shorter waits are part of normal work.
const LONG_WAIT_MIN: Duration = Duration::from_secs(1);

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
    ranks: BTreeMap<LockName, Rank>,
    /// The highest rank that was dropped.
    dropped: Option<Rank>,
}

impl Ranking {
    pub(super) fn new(limit: usize) -> Self {
        Ranking { limit, ranks: BTreeMap::new(), dropped: None }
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
        let held = lock.holders.first().map(|first| first.holder.held_for).filter(began_in_time);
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

    fn keep_best(&mut self) {
        let mut ranks = Vec::from_iter(std::mem::take(&mut self.ranks));
        ranks.sort_by_key(|(_, rank)| Reverse(*rank));
        self.dropped = self.dropped.max(ranks.get(self.limit).map(|(_, rank)| *rank));
        self.ranks = ranks.into_iter().take(self.limit).collect();
    }

    /// The best locks, and whether others were in use.
    pub(super) fn finish(mut self) -> (BTreeSet<LockName>, bool) {
        self.keep_best();
        (self.ranks.into_keys().collect(), self.dropped > Some(Rank::Known))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn best_locks_are_found_among_many() {
        let mut ranking = Ranking::new(2);
        for millis in (0..1_000).map(|number| number * 37 % 1_000) {
            let name = LockName::new(format!("lock-{millis}")).unwrap();
            ranking.add(name, Rank::Held(Duration::from_millis(millis)));
            assert!(ranking.ranks.len() <= 4);
        }
        ranking.add(LockName::new("lock-1").unwrap(), Rank::BrokenOrFailed);
        let (chosen, more) = ranking.finish();
        assert_eq!(Vec::from_iter(chosen.iter().map(LockName::as_str)), ["lock-1", "lock-999"]);
        assert!(more);
    }
}
