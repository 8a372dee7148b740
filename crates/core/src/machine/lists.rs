//! Lists of locks. Writes wait while one is made, so indexes spare it the locks that it does not show.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Bound;

use super::Machine;
use super::state::lock::Lock;
use crate::limits;
use crate::purpose::Purpose;
use crate::text::LockName;
use crate::time::Time;
use crate::view::{LockView, Page, Sort};

type Locks<'a> = Box<dyn Iterator<Item = (&'a LockName, &'a Lock)> + 'a>;

impl Machine {
    /// The `max` locks with the most waiters. `queue` and `history` are left empty.
    pub fn longest_queues(&self, max: usize) -> Vec<LockView> {
        self.locks(&Page { waited: true, sort: Sort::Waiters, ..Page::by_name("", "", max) })
    }

    /// A page of locks with their holders; `queue` and `history` are left empty. Ties are in order of name.
    pub fn locks(&self, page: &Page<'_>) -> Vec<LockView> {
        let page = Page { limit: page.limit.min(limits::PAGE_MAX), ..*page };
        let mut names = match page.sort {
            Sort::Name => Vec::new(),
            Sort::Waiters => self.most_waited(&page),
            Sort::HeldFor => self.longest_held(&page),
        };
        let ranked: BTreeSet<&LockName> = names.iter().copied().collect();
        let others =
            self.matching(&page).map(|(name, _)| name).filter(|name| !ranked.contains(name));
        names.extend(others.take(page.limit - ranked.len()));
        LockView::first_page(names.into_iter().map(|name| self.with_holders(name)))
    }

    /// The locks that a page can have, in order of name.
    fn matching<'a>(
        &'a self,
        page: &Page<'a>,
    ) -> impl Iterator<Item = (&'a LockName, &'a Lock)> + use<'a> {
        let Page { held, jobs, .. } = *page;
        let is_job = move |name, lock| {
            self.job(name).is_some() || self.purpose_of(lock) == Some(Purpose::Job)
        };
        self.covered(page)
            .filter(move |(name, lock)| (!held || lock.is_held()) && (!jobs || is_job(name, lock)))
    }

    /// Like [`Self::matching`], but held or not.
    pub(super) fn covered<'a>(
        &'a self,
        page: &Page<'a>,
    ) -> impl Iterator<Item = (&'a LockName, &'a Lock)> + use<'a> {
        let Page { prefix, after, .. } = *page;
        let from = match page.sort {
            Sort::Name if after >= prefix && !after.is_empty() => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let locks: Locks<'a> = if page.waited || page.jobs {
            let index = if page.waited { &self.index.waited_locks } else { &self.index.job_locks };
            let names = index.range::<str, _>((from, Bound::Unbounded));
            Box::new(names.filter_map(|name| Some((name, self.state.locks.get(name)?))))
        } else {
            Box::new(self.state.locks.from::<str>(from))
        };
        locks.take_while(move |(name, _)| name.as_str().starts_with(prefix))
    }

    fn most_waited<'a>(&'a self, page: &Page<'a>) -> Vec<&'a LockName> {
        let waited = self.matching(&Page { waited: true, ..*page });
        lowest(waited.map(|(name, lock)| (Reverse(lock.queue_length()), name)), page.limit)
    }

    /// Walks all grants from the oldest on, unless the page covers fewer locks than that would visit.
    fn longest_held<'a>(&'a self, page: &Page<'a>) -> Vec<&'a LockName> {
        let (mut covered, mut found) = (self.covered(page), BTreeSet::new());
        let mut latest = Time::ZERO;
        for (at, id) in self.index.granted.keys() {
            if found.len() >= page.limit && *at > latest {
                break;
            }
            if covered.next().is_none() {
                found = self.covered(page).map(|(name, _)| name).collect();
                break;
            }
            latest = *at;
            let names = self.ticket(*id).parts.as_slice().iter().map(|part| &part.name);
            found.extend(names.filter(|name| {
                name.as_str().starts_with(page.prefix)
                    && (!page.waited || self.index.waited_locks.contains(*name))
            }));
        }
        let held = found.into_iter().filter_map(|name| Some((self.held_since(name)?, name)));
        lowest(held, page.limit)
    }

    fn held_since(&self, name: &LockName) -> Option<Time> {
        let holders = self.known_lock(name).holders();
        holders.filter_map(|(_, id)| self.ticket(id).granted_at.get()).min()
    }
}

/// The names with the lowest ranks, in order.
fn lowest<'a, R: Ord>(
    ranked: impl Iterator<Item = (R, &'a LockName)>,
    limit: usize,
) -> Vec<&'a LockName> {
    let mut ranked: Vec<_> = ranked.collect();
    if limit < ranked.len() {
        ranked.select_nth_unstable(limit);
        ranked.truncate(limit);
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, name)| name).collect()
}
