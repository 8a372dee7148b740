//! Orders jobs for the metrics, which have room only for some of them.

use std::cmp::Reverse;

use futures::future::BoxFuture;
use tenure_api::JobStateName;
use tenure_core::job::NamedJob;

use crate::jobs::{JobStatus, view};
use crate::{Error, Freshness, Service};

impl Service {
    /// As [`Service::job_statuses`], but unhealthy jobs come first, and of them those whose problem is the newest.
    pub fn ranked_job_statuses(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(async move {
            if let Some(reason) = self.backend.status().reason {
                return Err(Error::unavailable(reason));
            }
            let (now, mut dated) = (self.date(), Vec::new());
            let visit = |(name, job): NamedJob| {
                let status = view::status(name, &job, now);
                let since = match status.state {
                    JobStateName::Ok | JobStateName::Running => None,
                    JobStateName::Overdue => Some(job.done_period().next_at),
                    _ => job.runs.first().map(|run| {
                        run.started_at.after(run.end.map(|(_, took)| took).unwrap_or_default())
                    }),
                };
                dated.push((since, status));
                true
            };
            self.visit_jobs("", None, Freshness::Local, visit).await?;
            dated.sort_by_key(|(since, _)| Reverse(*since));
            Ok(dated.into_iter().map(|(_, status)| status).collect())
        })
    }
}
