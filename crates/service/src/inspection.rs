//! Reads for operators. Those that visit many locks or changes do so in small parts, and let other requests run between
//! them.

use std::ops::Range;

use futures::FutureExt;
use tenure_core::{
    Change, FoundLock, HistoryEntry, LockChange, LockName, LockView, Page, ScanPart, Search,
    SubmitError, WallTime,
};

use crate::{Backend, Event};

/// Changes that one reader visits at most, in case they arrive as fast as it reads.
const VISITED_CHANGES_MAX: usize = 2_000_000;

impl dyn Backend {
    /// Visits the locks that a search finds, in order of name, until `visit` returns false. The prefixes are sorted, and
    /// none begins with another.
    pub(crate) async fn scan(
        &self,
        prefixes: &[String],
        after: &str,
        search: Option<&Search>,
        visit: impl FnMut(FoundLock) -> bool,
    ) -> Result<(), SubmitError> {
        // The parts are read from this process. This read brings it up to date.
        self.locks(&Page::by_name("", "", 0), &[String::new()]).await?;
        let part = |prefix: &str, after: &str| self.scan_part(prefix, after, search);
        visit_parts(prefixes, after, part, visit).await
    }

    /// Visits past grants that ended in a range of time, and were lost or followed a long wait. Over a database it finds
    /// none, because each history would take a read.
    pub(crate) async fn visit_troubled_grants(
        &self,
        prefixes: &[String],
        ends: Range<WallTime>,
        mut visit: impl FnMut(LockName, HistoryEntry),
    ) -> Result<(), SubmitError> {
        let part = |prefix: &str, after: &str| self.scan_troubled_grants(prefix, after, &ends);
        let visit = |(name, past)| {
            visit(name, past);
            true
        };
        visit_parts(prefixes, "", part, visit).await
    }

    /// A lock that a scan has found, as lists show it.
    pub(crate) async fn listed_lock(
        &self,
        name: &LockName,
    ) -> Result<Option<LockView>, SubmitError> {
        let page = Page::by_name(name.as_str(), "", 1);
        let mut locks = self.local_locks(&page).await?;
        Ok(locks.pop().filter(|lock| lock.name == *name))
    }

    /// Visits the kept changes of locks from a time on.
    pub(crate) async fn visit_changes(&self, from: WallTime, mut visit: impl FnMut(LockChange)) {
        let (mut changes, mut visited) = (self.changes(Some(self.cursor_before(from))), 0);
        while visited < VISITED_CHANGES_MAX {
            let Some(event) = changes.next().now_or_never() else { return };
            let Event::Changes(batch) = event else {
                // The oldest changes were dropped before they were read.
                if visited > 0 || matches!(event, Event::Stopping) {
                    return;
                }
                changes = self.changes(Some(self.cursor_before(from)));
                visited += 1;
                continue;
            };
            visited += batch.len();
            for (_, change) in batch {
                if let Change::Lock(change) = change {
                    visit(change);
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Visits what each part has found, until `visit` returns false.
async fn visit_parts<T>(
    prefixes: &[String],
    after: &str,
    read_part: impl Fn(&str, &str) -> Result<ScanPart<T>, SubmitError>,
    mut visit: impl FnMut(T) -> bool,
) -> Result<(), SubmitError> {
    for prefix in prefixes {
        let mut next = Some(after.to_owned());
        while let Some(after) = next {
            let part = read_part(prefix, &after)?;
            if !part.found.into_iter().all(&mut visit) {
                return Ok(());
            }
            next = part.next.map(|name| name.to_string());
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}
