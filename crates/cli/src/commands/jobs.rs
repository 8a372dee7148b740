//! `tenure jobs`: scheduled jobs, their runs, and what operators do about them.

mod display;
pub(super) mod summary;

use std::collections::BTreeMap;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use serde::Serialize;
use tenure::{Admin, Error, Refusal, Tenure};
use tenure_api::{
    Code, Incident, IncidentsQuery, JobStateName, JobView, JobsQuery, LockView, PurposeName,
};
use tenure_core::{LockName, Prefix, Reason, Token, limits};

use super::incidents;
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{Cell, Output};

const STATES: [&str; 5] = ["ok", "running", "failed", "overdue", "hung"];
/// Incidents that `show` lists after the stored runs.
const EARLIER_INCIDENTS_MAX: usize = 5;

/// List, show, rerun or remove scheduled jobs
///
/// The exit status is 1 if a listed job is failed, overdue or hung, or if no job has the PREFIX.
///
/// A pipe gets one line for each job, with tabs between: name, state, last success, next run, missed periods, then
/// start, seconds, outcome and host of the last run, and the schedule. Times are in UTC.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure jobs\n  tenure jobs --state failed,overdue,hung\n  tenure jobs show nightly/report"
)]
pub(crate) struct JobsArgs {
    #[command(subcommand)]
    action: Option<JobsAction>,
    #[command(flatten)]
    filter: JobFilter,
}

#[derive(Subcommand, Debug)]
enum JobsAction {
    /// List jobs (the default)
    #[command(after_help = "Example:\n  tenure jobs ls --state failed,overdue,hung")]
    Ls(JobFilter),
    /// Show a job, its last runs, and earlier failures
    #[command(after_help = "Example:\n  tenure jobs show report")]
    Show(JobName),
    /// Allow one more run, which `tenure schedule` starts at once; the next scheduled run does not move
    #[command(after_help = "Example:\n  tenure jobs rerun report --reason 'input corrected'")]
    Rerun(RerunArgs),
    /// Remove jobs that are no longer started; a running `tenure schedule` creates its job again
    #[command(alias = "rm")]
    #[command(after_help = "Example:\n  tenure jobs remove report")]
    Remove(RemoveArgs),
}

#[derive(Args, Debug)]
struct JobFilter {
    /// Only names with this prefix
    #[arg(value_name = "PREFIX", value_parser = arguments::prefix, value_hint = arguments::LOCK_NAMES)]
    prefix: Option<Prefix>,
    /// Only jobs in these states
    #[arg(long, value_delimiter = ',', ignore_case = true, value_parser = PossibleValuesParser::new(STATES))]
    state: Vec<String>,
}

#[derive(Args, Debug)]
struct JobName {
    /// The job
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: LockName,
}

#[derive(Args, Debug)]
struct RemoveArgs {
    /// The jobs
    #[arg(value_name = "NAME", required_unless_present = "prefix", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    names: Vec<LockName>,
    /// All jobs with this prefix
    #[arg(long, conflicts_with = "names", value_parser = arguments::prefix, value_hint = arguments::LOCK_NAMES)]
    prefix: Option<Prefix>,
    /// With --prefix: only jobs in these states
    #[arg(long, conflicts_with = "names", value_delimiter = ',', ignore_case = true, value_parser = PossibleValuesParser::new(STATES))]
    state: Vec<String>,
}

#[derive(Args, Debug)]
struct RerunArgs {
    #[command(flatten)]
    job: JobName,
    /// Why; kept in the server's log
    #[arg(long, value_name = "TEXT", value_parser = arguments::reason)]
    reason: Reason,
    /// Only if the latest run has this token, so that a repeated command cannot allow a second rerun
    #[arg(long, value_name = "N", value_parser = arguments::token)]
    token: Option<Token>,
}

/// What `show --json` prints.
#[derive(Serialize)]
struct ShownJob<'a> {
    #[serde(flatten)]
    job: &'a JobView,
    earlier_incidents: &'a [Incident],
}

/// Runs the subcommand.
pub(crate) fn run(arguments: JobsArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let (tenure, out) = (connection.connect().await?, connection.out());
        let admin = tenure.admin();
        match arguments.action.unwrap_or(JobsAction::Ls(arguments.filter)) {
            JobsAction::Ls(filter) => list(admin, filter, out).await,
            JobsAction::Show(JobName { name }) => show(&tenure, name, out).await,
            JobsAction::Rerun(arguments) => allow_rerun(admin, arguments, out).await,
            JobsAction::Remove(arguments) => remove(admin, arguments, out).await,
        }
    })
}

/// The unhealthy jobs with a prefix, whose locks may not show that. Only read if a terminal shows the lock of a job.
pub(super) async fn read_late(
    tenure: &Tenure,
    prefix: &str,
    locks: &[LockView],
    out: &Output,
) -> Result<BTreeMap<String, JobStateName>, Failure> {
    if !out.is_interactive() || locks.iter().all(|lock| lock.purpose != Some(PurposeName::Job)) {
        return Ok(BTreeMap::new());
    }
    let mut query = JobsQuery::default();
    (query.prefix, query.state) =
        (Prefix::new(prefix).ok(), Some("failed,overdue,hung".to_owned()));
    let jobs = read_all(tenure.admin(), query).await?;
    Ok(jobs.into_iter().map(|job| (job.name, job.state)).collect())
}

async fn list(admin: Admin<'_>, filter: JobFilter, out: &Output) -> Result<(), Failure> {
    let mut query = JobsQuery::default();
    (query.prefix, query.limit) = (filter.prefix.clone(), Some(1));
    // A monitor with a mistyped name must not report success.
    if let Some(prefix) = &filter.prefix
        && admin.jobs(query.clone()).await?.jobs.is_empty()
    {
        return Err(Failure::new(Exit::No, format!("no job begins with {}", prefix.as_str())));
    }
    query.state = state_list(&filter.state);
    let jobs = read_all(admin, query).await?;
    display::print_list(&jobs, out)?;
    check_states(&jobs)
}

async fn show(tenure: &Tenure, name: LockName, out: &Output) -> Result<(), Failure> {
    let job = read_one(tenure.admin(), &name).await?;
    let mut query = IncidentsQuery::default();
    (query.name, query.to) = (Some(name), job.runs.last().map(|oldest| oldest.started_at));
    // Programs may parse piped text, so that has no incidents.
    let limit = if out.json || out.is_interactive() { EARLIER_INCIDENTS_MAX } else { 0 };
    let mut earlier = incidents::read(tenure, query, limit).await?;
    earlier.incidents.retain(|it| job.runs.iter().all(|run| Some(run.token) != it.token));
    if out.json {
        out.json(&ShownJob { job: &job, earlier_incidents: &earlier.incidents })?;
    } else {
        display::print_job(&job, out)?;
        incidents::show_section("EARLIER INCIDENTS", &earlier.incidents, out)?;
        if earlier.next.is_some() {
            out.print_hint(&format!("and older ones (tenure incidents {})", job.name))?;
        }
    }
    check_states(&[job])
}

async fn read_all(admin: Admin<'_>, mut query: JobsQuery) -> Result<Vec<JobView>, Error> {
    query.limit = Some(limits::PAGE_MAX);
    let mut jobs = Vec::new();
    loop {
        let page = admin.jobs(query.clone()).await?;
        jobs.extend(page.jobs);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(jobs);
        }
    }
}

async fn allow_rerun(admin: Admin<'_>, arguments: RerunArgs, out: &Output) -> Result<(), Failure> {
    let name = arguments.job.name;
    let latest = read_one(admin, &name).await?.runs.first().map(|run| run.token);
    let token = arguments.token.or(latest).unwrap_or_default();
    if !admin.allow_rerun(name.clone(), token, arguments.reason.as_str()).await.map_err(explain)? {
        return Err(Failure::new(
            Exit::No,
            format!(
                "{name}: nothing changed, because its latest run does not have the token {token}"
            ),
        ));
    }
    confirm("allowed", &format!("{name}: its next start will run"), out)?;
    out.print_hint("`tenure schedule` starts it at once; otherwise run its `tenure once` command")
}

/// A job that is running or missing does not keep the others from being removed.
async fn remove(admin: Admin<'_>, arguments: RemoveArgs, out: &Output) -> Result<(), Failure> {
    let names = names_to_remove(admin, arguments).await?;
    let mut left = Vec::new();
    for name in &names {
        match admin.remove_job(name.clone()).await {
            Ok(true) if out.json => {}
            Ok(true) => confirm("removed", &format!("{name} was removed"), out)?,
            Ok(false) => left.push((name, no_such_job(name))),
            Err(held @ Error::Refused(Refusal { code: Code::Held, .. })) => {
                left.push((name, explain(held)))
            }
            Err(error) => return Err(error.into()),
        }
    }
    let count = left.len();
    match left.pop() {
        Some((_, failure)) if names.len() == 1 => Err(failure),
        Some((name, _)) => {
            let all = names.len();
            Err(Failure::new(
                Exit::No,
                format!(
                    "{count} of {all} jobs were not removed because they were running or missing, such as {name} (see: tenure jobs)"
                ),
            ))
        }
        None if out.json => out.json(&serde_json::json!({ "removed": true })),
        None => Ok(()),
    }
}

async fn names_to_remove(
    admin: Admin<'_>,
    arguments: RemoveArgs,
) -> Result<Vec<LockName>, Failure> {
    let Some(prefix) = arguments.prefix else { return Ok(arguments.names) };
    // An unset variable of a script must not remove all jobs, which would let each run again.
    if prefix.as_str().is_empty() && arguments.state.is_empty() {
        return Err(Failure::usage(
            "an empty --prefix would remove all jobs (give a prefix, or add --state)",
        ));
    }
    let mut query = JobsQuery::default();
    (query.prefix, query.state) = (Some(prefix), state_list(&arguments.state));
    let jobs = read_all(admin, query).await?;
    if jobs.is_empty() {
        return Err(Failure::new(Exit::No, "no job matches (see: tenure jobs)"));
    }
    Ok(jobs.iter().filter_map(|job| LockName::new(&job.name).ok()).collect())
}

fn state_list(states: &[String]) -> Option<String> {
    (!states.is_empty()).then(|| states.join(",").to_lowercase())
}

async fn read_one(admin: Admin<'_>, name: &LockName) -> Result<JobView, Failure> {
    admin.job(name.clone()).await.map_err(|error| match error {
        Error::Refused(Refusal { code: Code::NotFound, .. }) => no_such_job(name),
        other => other.into(),
    })
}

fn check_states(jobs: &[JobView]) -> Result<(), Failure> {
    if jobs.iter().any(display::needs_attention) { Err(Failure::silent(Exit::No)) } else { Ok(()) }
}

fn confirm(field: &str, sentence: &str, out: &Output) -> Result<(), Failure> {
    if out.json {
        return out.json(&serde_json::json!({ field: true }));
    }
    if out.quiet { Ok(()) } else { out.cells(&[Cell::from(sentence)]) }
}

fn no_such_job(name: &LockName) -> Failure {
    Failure::new(Exit::No, format!("there is no job {name} (see: tenure jobs)"))
}

fn explain(error: Error) -> Failure {
    match error {
        Error::Refused(Refusal { code: Code::Held, detail, .. }) => Failure::new(
            Exit::No,
            format!("the job is running: {detail} (to stop it: tenure break)"),
        ),
        other => other.into(),
    }
}
