//! Removes the jobs that run as a lock with a delay, if their clients use each name once.

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use tenure_core::Command;
use tenure_core::job::{JobAction, JobCommand, NamedJob};

use crate::{Error, Freshness, Service};

/// Removals in progress. They leave most connections to a database to the clients.
const REMOVALS_MAX: usize = 2;

impl Service {
    /// Removes the jobs that [are abandoned](tenure_core::job::Job::is_abandoned). Several servers can do this at once.
    pub fn forget_abandoned_jobs(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let (now, mut names) = (self.date(), Vec::new());
            let visit = |(name, job): NamedJob| {
                names.extend(job.is_abandoned(now).then_some(name));
                true
            };
            self.visit_jobs("", None, Freshness::Local, visit).await?;
            let forget = |name| async move {
                let forget = JobCommand { name, action: JobAction::Forget };
                self.execute(Command::Job(Box::new(forget))).await.map(drop)
            };
            stream::iter(names).map(Ok).try_for_each_concurrent(REMOVALS_MAX, forget).await
        })
    }
}
