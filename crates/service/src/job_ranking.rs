//! Orders jobs for the metrics, which have room only for some of them.

use std::cmp::Reverse;

use futures::future::BoxFuture;
use tenure_api::JobStateName;
use tenure_core::WallTime;
use tenure_core::job::Job;

use crate::jobs::JobStatus;
use crate::{Error, Service};

impl Service {
    /// As [`Service::job_statuses`], but unhealthy jobs come first, and of them those whose problem is the newest.
    pub fn ranked_job_statuses(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(async move {
            let mut dated = self
                .map_job_statuses(|status, job| (unhealthy_since(&status, job), status))
                .await?;
            dated.sort_by_key(|(since, _)| Reverse(*since));
            Ok(dated.into_iter().map(|(_, status)| status).collect())
        })
    }
}

fn unhealthy_since(status: &JobStatus, job: &Job) -> Option<WallTime> {
    match status.state {
        JobStateName::Ok | JobStateName::Running => None,
        JobStateName::Overdue => Some(job.done_period().next_at),
        _ => job
            .runs
            .first()
            .map(|run| run.started_at.after(run.end.map(|(_, took)| took).unwrap_or_default())),
    }
}
