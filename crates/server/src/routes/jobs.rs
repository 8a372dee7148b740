//! Scheduled jobs.

use axum::response::Response;
use tenure_api::{
    FinishJobRequest, JobDue, JobFinish, JobPlan, JobRemoval, JobRerun, JobStart, JobView, Jobs,
    JobsQuery, PlanJobRequest, Problem, RerunJobRequest, StartJobRequest, WaitForJobRequest,
};
use tenure_core::Role;

use super::call::Call;
use crate::error::Error;

/// Checks a schedule, and returns the TTL for a run.
#[utoipa::path(
    post, path = "/v1/jobs/{name}/plan", tag = "jobs",
    params(("name" = String, Path, description = "The job")), request_body = PlanJobRequest,
    responses((status = 200, body = JobPlan), (status = "default", body = Problem))
)]
pub(super) async fn plan(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let request: PlanJobRequest = call.read().await?;
    call.ok(&call.service().plan_job(&caller, &name, request).await?)
}

/// Creates the job if there is none, and waits until the client should start it.
#[utoipa::path(
    post, path = "/v1/schedules/{name}/wait", tag = "jobs", operation_id = "wait_for_job",
    params(("name" = String, Path, description = "The job")), request_body = WaitForJobRequest,
    responses((status = 200, body = JobDue), (status = "default", body = Problem))
)]
pub(super) async fn wait(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let request: WaitForJobRequest = call.read().await?;
    call.ok(&call.service().wait_for_job(&caller, name, request).await?)
}

/// Begins a run and takes its lock, or says why not.
#[utoipa::path(
    post, path = "/v1/jobs/{name}/start", tag = "jobs",
    params(("name" = String, Path, description = "The job")), request_body = StartJobRequest,
    responses((status = 200, body = JobStart), (status = "default", body = Problem))
)]
pub(super) async fn start(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let mut request: StartJobRequest = call.read().await?;
    request.session = call.session(request.session)?;
    request.request_id = call.request_id(request.request_id)?;
    call.ok(&call.service().start_job(&caller, name, request).await?)
}

/// Records the end of a run and releases its lock.
#[utoipa::path(
    post, path = "/v1/jobs/{name}/finish", tag = "jobs",
    params(("name" = String, Path, description = "The job")), request_body = FinishJobRequest,
    responses((status = 200, body = JobFinish), (status = "default", body = Problem))
)]
pub(super) async fn finish(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Lock)?;
    let mut request: FinishJobRequest = call.read().await?;
    request.session = call.session(request.session)?;
    call.ok(&call.service().finish_job(&caller, name, request).await?)
}

/// Allows one more run, which does not move the next scheduled one.
#[utoipa::path(
    post, path = "/v1/jobs/{name}/rerun", tag = "jobs",
    params(("name" = String, Path, description = "The job")), request_body = RerunJobRequest,
    responses((status = 200, body = JobRerun), (status = "default", body = Problem))
)]
pub(super) async fn rerun(mut call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Operator)?;
    let request: RerunJobRequest = call.read().await?;
    call.ok(&call.service().rerun_job(&caller, name, request).await?)
}

/// One job.
#[utoipa::path(
    get, path = "/v1/jobs/{name}", tag = "jobs",
    params(("name" = String, Path, description = "The job")),
    responses((status = 200, body = JobView), (status = "default", body = Problem))
)]
pub(super) async fn one(call: Call) -> Result<Response, Error> {
    let (_, name) = call.lock(Role::Read)?;
    call.no_query()?;
    call.ok(&call.service().job(&name).await?)
}

/// Removes a job that is not running.
#[utoipa::path(
    delete, path = "/v1/jobs/{name}", tag = "jobs",
    params(("name" = String, Path, description = "The job")),
    responses((status = 200, body = JobRemoval), (status = "default", body = Problem))
)]
pub(super) async fn remove(call: Call) -> Result<Response, Error> {
    let (caller, name) = call.lock(Role::Operator)?;
    call.no_query()?;
    call.ok(&call.service().remove_job(&caller, name).await?)
}

/// A page of the jobs that the key covers.
#[utoipa::path(
    get, path = "/v1/jobs", tag = "jobs", params(JobsQuery),
    responses((status = 200, body = Jobs), (status = "default", body = Problem))
)]
pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    call.ok(&call.service().jobs(&caller, call.query()?).await?)
}
