//! Scheduled jobs: plans, the end of runs, what operators do, and lists.

mod abandoned;
mod adoption;
mod scheduler;
mod starts;

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{
    BadReason, FinishJobRequest, JobFinish, JobOutcome, JobPlan, JobRemoval, JobRerun,
    JobStateName, JobView, Jobs, JobsQuery, PlanJobRequest, RerunJobRequest, Seconds,
};
use tenure_core::job::{Finish, Job, JobAction, JobCommand, NamedJob};
use tenure_core::{Answer, Command, LockName, OperatorAction, Reason, RunEnd, limits};

use super::fields::{HOLD_MAX, page_limit, visible_prefixes};
use crate::jobs::{JobStatus, detail, start, view};
use crate::service::unexpected;
use crate::{Error, Freshness, Identity, Service};

impl Service {
    /// Checks a schedule. Writes no state.
    pub fn plan_job<'a>(
        &'a self,
        identity: &'a Identity,
        name: &'a LockName,
        request: PlanJobRequest,
    ) -> BoxFuture<'a, Result<JobPlan, Error>> {
        Box::pin(async move {
            check_name(identity, name)?;
            let job = self.job_for_zone(name, &request.schedule, &request.time_zone).await?;
            let mut plan = start::plan(&request, job.as_deref(), ttl_max(identity), self.date())?;
            plan.hold = Some(Seconds(self.host.hold().min(HOLD_MAX)));
            Ok(plan)
        })
    }

    /// Records the end of a run and releases its lock.
    pub fn finish_job<'a>(
        &'a self,
        identity: &'a Identity,
        name: LockName,
        request: FinishJobRequest,
    ) -> BoxFuture<'a, Result<JobFinish, Error>> {
        Box::pin(async move {
            let finish = Finish {
                caller: identity.caller(),
                end: reported_end(&request)?,
                session: request.session.ok_or_else(|| Error::missing("session"))?,
                request: request.request_id.ok_or_else(|| Error::missing("request_id"))?,
                detail: request.detail.as_deref().map(detail::stored),
            };
            let mut response = JobFinish::default();
            response.recorded = self.change_job(identity, name, JobAction::Finish(finish)).await?;
            Ok(response)
        })
    }

    /// Allows one more run, which does not move the next scheduled one.
    pub fn rerun_job<'a>(
        &'a self,
        identity: &'a Identity,
        name: LockName,
        request: RerunJobRequest,
    ) -> BoxFuture<'a, Result<JobRerun, Error>> {
        Box::pin(async move {
            let token = request.token.ok_or_else(|| Error::missing("token"))?;
            let reason = request.reason.ok_or_else(|| Error::missing("reason"))?;
            let action =
                JobAction::Rerun(token, OperatorAction { by: identity.name.clone(), reason });
            let mut response = JobRerun::default();
            response.allowed = self.change_job(identity, name, action).await?;
            Ok(response)
        })
    }

    /// Removes a job that is not running.
    pub fn remove_job<'a>(
        &'a self,
        identity: &'a Identity,
        name: LockName,
    ) -> BoxFuture<'a, Result<JobRemoval, Error>> {
        Box::pin(async move {
            let reason = Reason::new("the job was removed").expect("a short text is a reason");
            let action = JobAction::Remove(OperatorAction { by: identity.name.clone(), reason });
            let mut response = JobRemoval::default();
            response.removed = self.change_job(identity, name.clone(), action).await?;
            if response.removed {
                tracing::info!(
                    event = "job_removed",
                    job = name.as_str(),
                    by = identity.name.as_str()
                );
            }
            Ok(response)
        })
    }

    /// One job.
    pub fn job<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<JobView, Error>> {
        Box::pin(async move {
            let job = self.backend.job(name).await?;
            job.map(|job| view::job_view(name, &job, self.date()))
                .ok_or_else(|| Error::not_found("job"))
        })
    }

    /// A page of the jobs that the key covers.
    pub fn jobs<'a>(
        &'a self,
        identity: &'a Identity,
        query: JobsQuery,
    ) -> BoxFuture<'a, Result<Jobs, Error>> {
        Box::pin(async move {
            let (limit, now) = (page_limit(query.limit)?, self.date());
            let states = query.state.as_deref().map(read_states).transpose()?;
            let is_wanted = |job: &Job| {
                states.as_ref().is_none_or(|states| states.contains(&view::state_name(job, now)))
            };
            let mut found = Vec::new();
            for prefix in
                visible_prefixes(identity, query.prefix.as_ref().map_or("", |it| it.as_str()))?
            {
                let visit = |(name, job): NamedJob| {
                    found.extend(is_wanted(&job).then_some((name, job)));
                    found.len() <= limit
                };
                self.visit_jobs(&prefix, query.after.clone(), Freshness::Current, visit).await?;
            }
            let mut page = Jobs::default();
            page.next = (found.len() > limit).then(|| found[limit - 1].0.clone());
            for (name, job) in found.iter().take(limit) {
                page.jobs.push(view::job_view(name, job, now));
                // Counting missed periods takes time.
                tokio::task::consume_budget().await;
            }
            Ok(page)
        })
    }

    /// All jobs in order of name, from memory. An error while the backend is not ready, because they may be outdated.
    pub fn job_statuses(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(self.map_job_statuses(|status, _| status))
    }

    /// As [`Service::job_statuses`], with `map` applied to each status and its job.
    pub(crate) async fn map_job_statuses<T>(
        &self,
        map: fn(JobStatus, &Job) -> T,
    ) -> Result<Vec<T>, Error> {
        if let Some(reason) = self.backend.status().reason {
            return Err(Error::unavailable(reason));
        }
        let (now, mut mapped) = (self.date(), Vec::new());
        let visit = |(name, job): NamedJob| {
            mapped.push(map(view::status(name, &job, now), &job));
            true
        };
        self.visit_jobs("", None, Freshness::Local, visit).await?;
        Ok(mapped)
    }

    /// Passes jobs to `visit` until it returns false. Other requests are served between the pages.
    pub(crate) async fn visit_jobs(
        &self,
        prefix: &str,
        mut after: Option<LockName>,
        mut wanted: Freshness,
        mut visit: impl FnMut(NamedJob) -> bool,
    ) -> Result<(), Error> {
        loop {
            let from = after.as_ref().map(LockName::as_str).filter(|after| *after >= prefix);
            let jobs = self
                .backend
                .jobs(from.map_or(Bound::Included(prefix), Bound::Excluded), wanted)
                .await?;
            after = jobs.get(limits::PAGE_MAX - 1).map(|(name, _)| name.clone());
            let continues =
                jobs.into_iter().all(|job| job.0.as_str().starts_with(prefix) && visit(job));
            if !continues || after.is_none() {
                return Ok(());
            }
            wanted = Freshness::Local;
            tokio::task::yield_now().await;
        }
    }

    /// Reads the job only if a schedule lacks its zone.
    async fn job_for_zone(
        &self,
        name: &LockName,
        schedule: &Option<String>,
        time_zone: &Option<String>,
    ) -> Result<Option<Arc<Job>>, Error> {
        if schedule.is_none() || time_zone.is_some() {
            return Ok(None);
        }
        Ok(self.backend.job(name).await?)
    }

    async fn change_job(
        &self,
        identity: &Identity,
        name: LockName,
        action: JobAction,
    ) -> Result<bool, Error> {
        identity.must_cover(&name)?;
        match self.submit(identity, Command::Job(Box::new(JobCommand { name, action }))).await? {
            Answer::JobChanged { is_accepted } => Ok(is_accepted),
            other => Err(unexpected(&other)),
        }
    }
}

fn check_name(identity: &Identity, name: &LockName) -> Result<(), Error> {
    identity.must_cover(name)?;
    name.check_new().map_err(|why| Error::text("name", &why))
}

fn ttl_max(identity: &Identity) -> Duration {
    identity.ttl_max.map_or(limits::TTL_MAX, |max| max.min(limits::TTL_MAX))
}

fn reported_end(request: &FinishJobRequest) -> Result<Option<RunEnd>, Error> {
    match request.outcome.ok_or_else(|| Error::missing("outcome"))? {
        JobOutcome::Finished => Ok(Some(RunEnd::Finished)),
        JobOutcome::Failed => Ok(Some(RunEnd::Failed(request.exit_status))),
        JobOutcome::Stopped => Ok(Some(RunEnd::Stopped)),
        JobOutcome::NotBegun => Ok(None),
        _ => Err(Error::field(
            "outcome",
            BadReason::Range,
            "`outcome` must be finished, failed, stopped or not_begun",
        )),
    }
}

fn read_states(list: &str) -> Result<Vec<JobStateName>, Error> {
    let states: Vec<_> = list.split(',').map(|state| JobStateName::named(state.trim())).collect();
    if states.contains(&JobStateName::Other) {
        return Err(Error::field(
            "state",
            BadReason::Range,
            "`state` must be ok, running, failed, overdue, hung, or several of them with commas",
        ));
    }
    Ok(states)
}
