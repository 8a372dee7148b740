//! Reading locks and counts. No response contains a lease, a session's handle or a request's id.

use futures::future::BoxFuture;
use tenure_api::{LockView, Locks, LocksQuery, Rates, SortName, StateFilter, Stats};
use tenure_core::{LockName, Page};

use super::fields::{page_limit, visible_prefixes};
use crate::{Error, Identity, Service};

impl Service {
    /// One lock; an unused lock is free.
    pub fn lock<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<LockView, Error>> {
        Box::pin(async move {
            // Taken before the read: a stream from here may repeat what the view shows, but misses nothing.
            let cursor = Some(self.backend.cursor().to_string());
            let mut view = self.lock_view(self.backend.lock(name).await?);
            view.cursor = cursor;
            Ok(view)
        })
    }

    /// A lock for a list, which shows no keys of past grants.
    pub(super) fn listed_view(&self, mut lock: tenure_core::LockView) -> LockView {
        if let Some(run) = &mut lock.last_run {
            run.key = None;
        }
        self.lock_view(lock)
    }

    /// A lock for the wire.
    fn lock_view(&self, mut lock: tenure_core::LockView) -> LockView {
        let now = self.date();
        for past in lock.history.iter_mut().chain(&mut lock.last_run) {
            // The clock of a log stands still while nothing has a deadline.
            past.ended_ago = past.ended_ago.max(now.since(past.at));
        }
        if let Some(due_from) =
            lock.job_due_from.filter(|_| lock.holders.is_empty() && lock.last_run.is_some())
        {
            // A client that runs the job as a lock with a delay reads from this when it is due.
            lock.opens_in = due_from.since(now);
        }
        lock.into()
    }

    /// A page of the locks that the key covers.
    pub fn locks<'a>(
        &'a self,
        identity: &'a Identity,
        query: LocksQuery,
    ) -> BoxFuture<'a, Result<Locks, Error>> {
        Box::pin(async move {
            let limit = page_limit(query.limit)?;
            let prefix = query.prefix.as_ref().map_or("", |prefix| prefix.as_str());
            let prefixes = visible_prefixes(identity, prefix)?;
            let sort = query.sort.unwrap_or_default();
            if sort != SortName::Name && query.after.is_some() {
                return Err(Error::exclusive("after", "sort"));
            }
            let jobs = query.state == Some(StateFilter::Job);
            if sort != SortName::Name && jobs {
                return Err(Error::exclusive("state=job", "sort"));
            }
            let page = Page {
                prefix: "",
                after: query.after.as_ref().map_or("", |name| name.as_str()),
                limit,
                held: query.state == Some(StateFilter::Held),
                waited: query.state == Some(StateFilter::Waited),
                jobs,
                sort: sort.into(),
            };
            let cursor = self.backend.latest_cursor().await?.to_string();
            let locks = self.backend.locks(&page, &prefixes).await?;
            let holders: usize = locks.iter().map(|lock| lock.holders.len()).sum();
            let is_full =
                locks.len() == limit || holders >= tenure_core::LockView::PAGE_HOLDERS_MAX;
            let has_more = sort == SortName::Name && is_full;
            let next = locks.last().map(|lock| lock.name.clone()).filter(|_| has_more);
            let locks = locks.into_iter().map(|lock| self.listed_view(lock)).collect();
            Ok(Locks::builder().locks(locks).next(next).cursor(cursor).build())
        })
    }

    /// Counts over everything, and the longest queues. Only servers measure `rates`.
    pub fn stats(&self, rates: Rates) -> BoxFuture<'_, Result<Stats, Error>> {
        Box::pin(async move {
            let stats = self.backend.stats().await?;
            let longest = self.backend.longest_queues(Stats::TOP_MAX).await?;
            Ok(Stats::of(&stats, rates, longest))
        })
    }
}
