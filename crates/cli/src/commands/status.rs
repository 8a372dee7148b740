//! `tenure status`: the state of a server.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tenure::config::{DEFAULT_URL, shown};
use tenure::{Error, Tenure};
use tenure_api::{Cluster, Info, Stats, brief};
use tokio::time::timeout;

use super::cluster::members;
use super::jobs::summary::JobSummary;
use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{Cell, Output, Style, count, join_prefixes};
use crate::server_health::{self, NotReady};

/// Show the state of a server: node, durability, readiness, counts, longest queues, jobs
///
/// Exit status: 1 the program of a node is too old for the cluster; 69 the server does not respond.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure status")]
pub(crate) struct StatusArgs {}

/// Time limit for the state of a server that is not ready.
const NOT_READY_TIMEOUT: Duration = Duration::from_secs(1);
const JOBS_TIMEOUT: Duration = Duration::from_secs(5);

/// What `--json` prints.
#[derive(Serialize)]
struct StatusOutput<'a> {
    ready: bool,
    /// Ready, and each node follows the leader.
    healthy: bool,
    reason: Option<String>,
    server: &'a Info,
    /// `None` for a key with prefixes, which may not see the counts of all locks.
    stats: Option<&'a Stats>,
    /// Only for a ready node of a cluster.
    cluster: Option<&'a Cluster>,
    /// `None` if they could not be read. They do not count for `healthy`.
    jobs: Option<JobSummary>,
}

/// Shows it.
pub(crate) fn run(_: StatusArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let url = connection.settings().url.as_deref().unwrap_or(DEFAULT_URL);
        let (tenure, ready) = connect(connection, url).await?;
        let fetching = fetch(&tenure);
        let (info, stats) = match &ready {
            // A server that is not ready may have no state to show, and its reason is more useful than retries.
            Err(NotReady::Reported(why)) => match timeout(NOT_READY_TIMEOUT, fetching).await {
                Ok(Ok(seen)) => seen,
                Ok(Err(error)) if !matches!(error, Error::Unavailable { .. }) => {
                    return Err(error.into());
                }
                Ok(Err(_)) | Err(_) => return Err(not_ready(url, why)),
            },
            Ok(_) | Err(NotReady::NoAnswer(_)) => match fetching.await {
                Ok(seen) => seen,
                Err(error) => return Err(explain(connection, url, error).await),
            },
        };
        let reason = ready.as_ref().err().map(|no| no.why().to_owned());
        let is_member = info.capabilities.get("cluster") == Some(&true) && stats.is_some();
        let cluster = match ready {
            Ok(_) if is_member => Some(tenure.admin().cluster().await?),
            _ => None,
        };
        let jobs = if ready.is_ok() { read_jobs(&tenure).await.map(Some) } else { Ok(None) };
        let out = connection.out();
        if out.json {
            out.json(&StatusOutput {
                ready: reason.is_none(),
                healthy: reason.is_none() && !is_degraded(cluster.as_ref()),
                reason,
                server: &info,
                stats: stats.as_ref(),
                cluster: cluster.as_ref(),
                jobs: jobs.ok().flatten(),
            })?;
        } else {
            let url = shown(ready.as_deref().unwrap_or(url));
            show(&url, &info, stats.as_ref(), cluster.as_ref(), reason.as_deref(), out)?;
            match jobs {
                Ok(jobs) => show_rows(jobs.map(|it| it.rows()).unwrap_or_default(), out)?,
                Err(why) => show_rows(vec![("jobs", format!("unknown: {why}"))], out)?,
            }
        }
        cluster.as_ref().map_or(Ok(()), check_versions)
    })
}

fn is_degraded(cluster: Option<&Cluster>) -> bool {
    cluster.is_some_and(|cluster| !members::problems(cluster).is_empty())
}

/// Unlike a node that is down or behind, one that is too old does not recover by itself.
fn check_versions(cluster: &Cluster) -> Result<(), Failure> {
    let too_old =
        cluster.versions.iter().flatten().map(|node| node.id).find(|id| cluster.is_too_old(*id));
    let Some(id) = too_old else { return Ok(()) };
    let why =
        format!("node {id} is too old for the cluster (install a newer version of Tenure there)");
    Err(Failure::new(Exit::No, why))
}

/// A node needs seconds to notice that it has no majority. After a failed request it knows more.
async fn explain(connection: &Connection, url: &str, error: Error) -> Failure {
    if connection.uses_server()
        && matches!(error, Error::Unavailable { .. })
        && let Ok(Err(NotReady::Reported(why))) = server_health::ready_server(connection, url).await
    {
        return not_ready(url, &why);
    }
    error.into()
}

fn not_ready(url: &str, why: &str) -> Failure {
    Failure::new(Exit::Unavailable, format!("{} is not ready: {why}", shown(url)))
}

/// A client of a server that is ready, if there is one, so that all lines are about the same server. Also its URL.
async fn connect(
    connection: &Connection,
    url: &str,
) -> Result<(Tenure, Result<String, NotReady>), Failure> {
    if !connection.uses_server() {
        let tenure = connection.connect().await?;
        let ready = tenure.admin().ready().await.map(|()| url.to_owned());
        return Ok((tenure, ready.map_err(|error| NotReady::NoAnswer(error.to_string()))));
    }
    let ready = server_health::ready_server(connection, url).await?;
    Ok((connection.client(ready.as_deref().unwrap_or(url)).connect().await?, ready))
}

async fn fetch(tenure: &Tenure) -> Result<(Info, Option<Stats>), Error> {
    let info = tenure.admin().info().await?;
    if !info.key.prefixes.is_empty() {
        return Ok((info, None));
    }
    Ok((info, Some(tenure.admin().stats().await?)))
}

/// An error does not change the exit status.
async fn read_jobs(tenure: &Tenure) -> Result<JobSummary, String> {
    match timeout(JOBS_TIMEOUT, JobSummary::read(tenure.admin())).await {
        Ok(read) => read.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response in {}", brief(JOBS_TIMEOUT))),
    }
}

fn show(
    url: &str,
    info: &Info,
    stats: Option<&Stats>,
    cluster: Option<&Cluster>,
    not_ready: Option<&str>,
    out: &Output,
) -> Result<(), Failure> {
    let ready = match not_ready {
        None if is_degraded(cluster) => Cell::new("ready (cluster degraded)", Style::Alert),
        None => Cell::new("ready", Style::Good),
        Some(why) => Cell::new(format!("not ready: {why}"), Style::Alert),
    };
    out.cells(&[
        Cell::new(&info.name, Style::Strong),
        Cell::new(format!("{} at {url}:", info.version), Style::Faint),
        ready,
    ])?;
    let roles: Vec<_> =
        info.key.roles.iter().map(|role| format!("{role:?}").to_lowercase()).collect();
    let mut you = format!("{} ({})", info.key.name, roles.join(", "));
    if let Some(prefixes) = join_prefixes(&info.key.prefixes, " or ") {
        you += &format!(", for names that begin with {prefixes}");
    }
    let mut rows = vec![("node", kept(info)), ("you are", you)];
    rows.extend(cluster.map(|cluster| ("cluster", members::summary(cluster))));
    match stats {
        Some(stats) => rows.extend(counts(stats)),
        None => rows.push((
            "locks",
            "only a key without prefixes sees the counts (yours: tenure ls)".to_owned(),
        )),
    }
    rows.extend(info.warnings.iter().map(|warning| ("warning", warning.clone())));
    show_rows(rows, out)
}

fn show_rows(rows: Vec<(&str, String)>, out: &Output) -> Result<(), Failure> {
    for (what, value) in rows {
        out.cells(&[Cell::new(format!("{what:<12}"), Style::Faint), value.into()])?;
    }
    Ok(())
}

fn counts(stats: &Stats) -> Vec<(&'static str, String)> {
    let rates = &stats.rates;
    let locks = &stats.locks;
    let mut rows = vec![
        ("locks", format!("{} held, {} waited for, {} idle", locks.held, locks.waited, locks.idle)),
        (
            "waiting",
            format!(
                "{}, longest {}",
                count(stats.waiters, "request"),
                brief(stats.oldest_wait.get())
            ),
        ),
        ("sessions", stats.sessions.to_string()),
        (
            "per second",
            format!(
                "{:.1} grants, {:.1} releases, {:.1} expiries",
                rates.grants, rates.releases, rates.expiries
            ),
        ),
    ];
    let top: Vec<_> =
        stats.top.iter().map(|top| format!("{} ({})", top.name, top.waiters)).collect();
    if !top.is_empty() {
        rows.push(("most waited", top.join(", ")));
    }
    rows
}

/// Where the locks are stored, and when writes are acknowledged.
fn kept(info: &Info) -> String {
    match &info.store {
        Some(store) if info.capabilities.get("efficiency_only") == Some(&true) => {
            format!(
                "over {store}, for efficiency only: after a failure two clients may hold one lock"
            )
        }
        Some(store) => format!("over {store}, durability {}", info.durability),
        None => format!("{}, {} backend, durability {}", info.node, info.backend, info.durability),
    }
}
