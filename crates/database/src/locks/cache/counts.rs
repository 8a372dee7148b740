//! Counts over all known locks, and their order by queue and age. They follow each change of a record, so that a reader
//! decodes only the records that it shows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use tenure_core::{LockName, Page, RecordTicket, Stats};
use tenure_runtime::Moment;

use crate::locks::cache::snapshot::RecordSnapshot;

/// Microseconds of this process's clock. Negative before that began.
type Since = i64;

/// What one record adds to the counts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecordCounts {
    grants: u32,
    waiters: u32,
    /// Without those that another request of their call for a pool stands for.
    counted_waiters: u32,
    pub(crate) has_job: bool,
    /// When the oldest grant and the oldest wait began.
    held_since: Since,
    waiting_since: Option<Since>,
}

impl RecordCounts {
    pub(crate) fn of(snapshot: &RecordSnapshot) -> Self {
        let RecordSnapshot { content, record, now, .. } = snapshot;
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let granted_at = content.state.tickets().iter().filter_map(RecordTicket::granted_at);
        let grants = count(granted_at.clone().count());
        let by_date = record.as_ref().and_then(|it| content.metadata.dates.oldest_hold(it.wall));
        let oldest_hold = granted_at.min().map(|at| now.since(at)).max(by_date);
        let written_at = since(snapshot.seen_at) - micros(snapshot.age);
        let waiters = count(content.state.ids().count()) - grants;
        let uncounted = content.state.tickets().iter().filter(|it| it.is_uncounted_waiter());
        RecordCounts {
            grants,
            waiters,
            counted_waiters: waiters - count(uncounted.count()),
            has_job: content.state.job().is_some() || content.state.has_run(),
            held_since: written_at - micros(oldest_hold.unwrap_or_default()),
            waiting_since: content
                .state
                .waiting_since()
                .map(|at| written_at - micros(now.since(at))),
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.grants > 0
    }

    /// Standbys count, too.
    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters > 0
    }

    /// 0 if all are standbys.
    pub(crate) fn waiters(&self) -> usize {
        self.waiting_since.map_or(0, |_| self.counted_waiters as usize)
    }
}

/// The counts of all known records.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    grants: usize,
    waiters: usize,
    pub(crate) idle: usize,
    /// The length of each queue that is not empty.
    queues: BTreeMap<LockName, u32>,
    jobs: BTreeSet<LockName>,
    held: BTreeSet<(Since, LockName)>,
    waiting: BTreeSet<(Since, LockName)>,
}

impl Counts {
    pub(crate) fn update(&mut self, name: &LockName, before: &RecordCounts, after: &RecordCounts) {
        self.grants = self.grants + after.grants as usize - before.grants as usize;
        self.waiters =
            self.waiters + after.counted_waiters as usize - before.counted_waiters as usize;
        match after.waiters {
            0 => self.queues.remove(name),
            waiters => self.queues.insert(name.clone(), waiters),
        };
        if after.has_job {
            self.jobs.insert(name.clone());
        } else if before.has_job {
            self.jobs.remove(name);
        }
        let held_since = |counts: &RecordCounts| counts.is_held().then_some(counts.held_since);
        reorder(&mut self.held, name, held_since(before), held_since(after));
        reorder(&mut self.waiting, name, before.waiting_since, after.waiting_since);
    }

    /// Without sessions and rows.
    pub(crate) fn stats(&self, now: Moment) -> Stats {
        let age = |order: &BTreeSet<(Since, LockName)>| {
            let micros = order.first().map(|(first, _)| since(now) - first)?;
            Some(Duration::from_micros(u64::try_from(micros).unwrap_or(0)))
        };
        Stats {
            held: self.held.len(),
            waited: self.queues.len(),
            idle: self.idle,
            waiters: self.waiters,
            grants: self.grants,
            oldest_wait: age(&self.waiting).unwrap_or_default(),
            oldest_hold: age(&self.held).unwrap_or_default(),
            ..Stats::default()
        }
    }

    /// Locks with waiters, in order of name.
    pub(crate) fn waited(&self, from: Bound<&str>) -> impl Iterator<Item = &LockName> {
        self.queues.range::<str, _>((from, Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Locks of scheduled jobs, in order of name.
    pub(crate) fn jobs(&self, from: Bound<&str>) -> impl Iterator<Item = &LockName> {
        self.jobs.range::<str, _>((from, Bound::Unbounded))
    }

    /// The locks under the page's prefix that have waiters, longest queue first.
    pub(crate) fn most_waited(&self, page: &Page<'_>) -> Vec<LockName> {
        let names = self.waited(Bound::Included(page.prefix));
        let mut names: Vec<_> = names.take_while(|name| is_under(name, page)).collect();
        names.sort_by_cached_key(|name| Reverse(self.queues[*name]));
        names.into_iter().cloned().collect()
    }

    /// The held locks of a page, oldest grant first.
    pub(crate) fn longest_held(&self, page: &Page<'_>) -> Vec<LockName> {
        let names = self.held.iter().map(|(_, name)| name).filter(|name| is_under(name, page));
        let names = names.filter(|name| !page.waited || self.queues.contains_key(*name));
        names.take(page.limit).cloned().collect()
    }
}

/// Whether a name has the prefix of a page.
pub(crate) fn is_under(name: &LockName, page: &Page<'_>) -> bool {
    name.as_str().starts_with(page.prefix)
}

fn reorder(
    order: &mut BTreeSet<(Since, LockName)>,
    name: &LockName,
    before: Option<Since>,
    after: Option<Since>,
) {
    if let Some(before) = before {
        order.remove(&(before, name.clone()));
    }
    order.extend(after.map(|after| (after, name.clone())));
}

fn since(moment: Moment) -> Since {
    micros(Duration::from_micros(moment.as_micros()))
}

/// Bounded, so that sums of spans from wrong dates cannot overflow.
fn micros(span: Duration) -> i64 {
    i64::try_from(span.as_micros()).unwrap_or(i64::MAX).min(i64::MAX / 4)
}
