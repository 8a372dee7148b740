//! Lists of the known locks.

use std::collections::BTreeSet;
use std::ops::Bound;

use tenure_core::{FoundLock, LockName, LockView, Page, ScanPart, Search, Sort};

use crate::locks::Locks;
use crate::locks::cache::counts::is_under;

/// Records that a search decodes at once.
const SCANNED_MAX: usize = 100;
/// Names that are copied at once, while commands wait for the mutex.
pub(crate) const NAMES_MAX: usize = 256;

impl Locks {
    /// A page of the known locks. Decodes only the records that it shows.
    pub(crate) fn lock_views(&self, page: &Page<'_>) -> Vec<LockView> {
        let ranked = match page.sort {
            Sort::Name => Vec::new(),
            Sort::Waiters => self.index.lock().counts.most_waited(page),
            Sort::HeldFor => self.index.lock().counts.longest_held(page),
        };
        let is_ranked: BTreeSet<&LockName> = ranked.iter().collect();
        let others = self.names_of(page).filter(|name| !is_ranked.contains(name));
        let names = ranked.iter().cloned().chain(others);
        LockView::first_page(
            names.filter_map(|name| self.listed_view(&name, page)).take(page.limit),
        )
    }

    /// The next part of a search of the known locks.
    pub(crate) fn scan(
        &self,
        prefix: &str,
        after: &str,
        search: Option<&Search>,
    ) -> ScanPart<FoundLock> {
        let names: Vec<_> =
            self.names_of(&Page::by_name(prefix, after, SCANNED_MAX)).take(SCANNED_MAX).collect();
        let found = names.iter().filter_map(|name| self.found_lock(name, search)).collect();
        ScanPart { found, next: names.get(SCANNED_MAX - 1).cloned() }
    }

    /// The names that a page can have, in order.
    pub(crate) fn names_of(&self, page: &Page<'_>) -> impl Iterator<Item = LockName> {
        let continues = page.sort == Sort::Name && page.after >= page.prefix;
        let mut after = Some(page.after.to_owned()).filter(|after| continues && !after.is_empty());
        let parts = std::iter::from_fn(move || {
            let from = after.as_deref().map_or(Bound::Included(page.prefix), Bound::Excluded);
            let names: Vec<LockName> = if page.waited {
                self.index.lock().counts.waited(from).take(NAMES_MAX).cloned().collect()
            } else if page.jobs {
                self.index.lock().counts.jobs(from).take(NAMES_MAX).cloned().collect()
            } else {
                let (entries, range) = (self.entries.lock(), (from, Bound::Unbounded));
                let index = self.index.lock();
                let decoded = entries.range::<str, _>(range).map(|(name, _)| name).take(NAMES_MAX);
                let idle = index.idle.range::<str, _>(range).map(|(name, _)| name);
                let idle = idle.take(if page.held { 0 } else { NAMES_MAX });
                BTreeSet::from_iter(decoded.chain(idle))
                    .into_iter()
                    .take(NAMES_MAX)
                    .cloned()
                    .collect()
            };
            after = Some(names.last()?.to_string());
            Some(names)
        });
        parts.flatten().take_while(|name| is_under(name, page))
    }
}
