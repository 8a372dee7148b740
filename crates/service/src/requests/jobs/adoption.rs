//! Finds the jobs whose last run was before format version 5. Without a record they would be neither failed nor overdue.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use tenure_core::job::{JobAction, JobCommand, NamedJob};
use tenure_core::{Command, Page, limits};

use crate::{Error, Freshness, Service};

impl Service {
    /// Records their runs. Returns false if it must be called again, because such a run may still be in progress.
    pub fn adopt_jobs(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let mut recorded = BTreeSet::new();
            let visit = |(name, job): NamedJob| {
                recorded.extend(job.last_ended_run().map(|_| name));
                true
            };
            self.visit_jobs("", None, Freshness::Current, visit).await?;
            let (mut after, mut is_complete) = (String::new(), true);
            loop {
                let page = Page { jobs: true, ..Page::by_name("", &after, limits::PAGE_MAX) };
                let locks = self.backend.local_locks(&page).await?;
                let Some(last) = locks.last() else { return Ok(is_complete) };
                after = last.name.to_string();
                for lock in locks.into_iter().filter(|lock| !recorded.contains(&lock.name)) {
                    is_complete &= lock.holders.is_empty();
                    if lock.last_run.is_some() {
                        let adopt = JobCommand { name: lock.name, action: JobAction::Adopt };
                        self.execute(Command::Job(Box::new(adopt))).await?;
                    }
                }
                tokio::task::yield_now().await;
            }
        })
    }
}
