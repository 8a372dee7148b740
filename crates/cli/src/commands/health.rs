//! `tenure health`: health checks for containers, supervisors and load balancers.

mod first_process;
mod probe;

use std::convert::Infallible;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use tenure::config::{DEFAULT_URL, shown};
use tenure::{ConnectError, Error, Tenure};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::arguments::Global;
use crate::connect_errors;
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, clean};
use probe::{ANSWER_TIMEOUT, Endpoint, HealthCheck};

pub(super) use probe::NotReady;

/// Check whether the server is ready (exit 0) or not (exit 1)
///
/// This is the check for load balancers. A server that is starting, shutting down, or waiting for its database or for
/// other nodes is not ready, but alive. To decide about a restart, as the health check of a container does, use
/// --alive.
///
/// On this machine the check needs no API key and ignores the certificate, which may be self-signed or for another
/// name. Servers elsewhere are contacted as by every other command. Of several servers, one that is ready is enough. In
/// a container whose first process is a server, that server is checked.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure health\n  tenure health --alive --url http://127.0.0.1:7420"
)]
pub(crate) struct HealthArgs {
    /// Check whether requests are served (the default)
    #[arg(long, conflicts_with = "alive")]
    ready: bool,
    /// Check whether the process responds, ready or not
    #[arg(long)]
    alive: bool,
}

/// Checks it.
pub(crate) fn run(arguments: HealthArgs, global: &Global) -> Result<(), Failure> {
    let connection = Connection::new(global)?;
    let url = connection.settings().url.clone().unwrap_or_else(|| DEFAULT_URL.to_owned());
    let url = if url == DEFAULT_URL { first_process::url().unwrap_or(url) } else { url };
    connection.run(async |connection| {
        let (state, answer) = match arguments.alive {
            true => ("alive", is_alive(&url).await),
            false => ("ready", ready_server(connection, &url).await?.map(drop)),
        };
        report(&shown(&url), state, answer, connection.out())
    })
}

/// The URL of the first server that reports to be ready. If none does, the reason that a server gives is more useful
/// than a missing response. A failure: no server gives a reason, and the client cannot connect to one of them.
pub(super) async fn ready_server(
    connection: &Connection,
    url: &str,
) -> Result<Result<String, NotReady>, Failure> {
    let mut checks = JoinSet::new();
    for url in servers(url) {
        let (endpoint, client) = (Endpoint::on_this_machine(url), connection.client(url));
        let url = url.to_owned();
        checks.spawn(async move {
            let answer = match endpoint {
                Some(endpoint) => probe::ask(&endpoint, HealthCheck::Ready).await,
                None => is_ready_elsewhere(client.connect().await?).await,
            };
            Ok(answer.map(|()| url))
        });
    }
    first_success::<_, ConnectError>(checks).await.map_err(Failure::from)
}

async fn is_ready_elsewhere(tenure: Tenure) -> Result<(), NotReady> {
    match timeout(ANSWER_TIMEOUT, tenure.admin().ready()).await {
        // The check changes nothing, so an unknown outcome is only a missing response.
        Ok(Err(Error::Unknown { why, .. } | Error::Unavailable { why, .. })) => {
            let plainly = connect_errors::simplify(&why);
            Err(if plainly == why { NotReady::Reported(why) } else { NotReady::NoAnswer(plainly) })
        }
        Ok(answer) => answer.map_err(|error| NotReady::Reported(error.to_string())),
        Err(_) => {
            Err(NotReady::NoAnswer(format!("no response within {} s", ANSWER_TIMEOUT.as_secs())))
        }
    }
}

/// Whether all servers of the connection are on this machine.
pub(super) fn is_on_this_machine(connection: &Connection) -> bool {
    let url = connection.settings().url.as_deref().unwrap_or(DEFAULT_URL);
    servers(url).into_iter().all(|url| Endpoint::on_this_machine(url).is_some())
}

/// The servers in a URL. In the URL of a database, commas separate its own hosts.
fn servers(url: &str) -> Vec<&str> {
    if url.starts_with("http") { url.split(',').map(str::trim).collect() } else { vec![url] }
}

/// Whether one of the servers in a URL responds.
async fn is_alive(url: &str) -> Result<(), NotReady> {
    let mut checks = JoinSet::new();
    for url in servers(url) {
        let Some(endpoint) = Endpoint::of(url) else {
            return Err(NotReady::Reported("--alive needs an http or https URL".to_owned()));
        };
        checks.spawn(async move { Ok(probe::ask(&endpoint, HealthCheck::Alive).await) });
    }
    let Ok(answer) = first_success::<(), Infallible>(checks).await;
    answer
}

/// The first success; else a reason that a server gave; else an error; else a missing response.
async fn first_success<T: 'static, E: 'static>(
    mut checks: JoinSet<Result<Result<T, NotReady>, E>>,
) -> Result<Result<T, NotReady>, E> {
    let mut best = Ok(Err(NotReady::NoAnswer("the URL names no server".to_owned())));
    while let Some(answer) = checks.join_next().await {
        match answer.unwrap_or_else(|error| Ok(Err(NotReady::NoAnswer(error.to_string())))) {
            success @ Ok(Ok(_)) => return success,
            reported @ Ok(Err(NotReady::Reported(_))) => best = reported,
            other if matches!(best, Ok(Err(NotReady::NoAnswer(_)))) => best = other,
            _ => {}
        }
    }
    best
}

/// The `curl` of an image that has no other: checks whether the server that is the first process responds.
/// DoubleDutch's compose files call it with a URL without a key, for which any response counts as success.
pub(crate) fn as_curl(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut words = arguments.filter_map(|word| word.into_string().ok());
    let named = words.find(|word| word.starts_with("http://") || word.starts_with("https://"));
    let url = first_process::url().or(named).unwrap_or_else(|| DEFAULT_URL.to_owned());
    let runtime = Builder::new_current_thread().enable_all().build();
    let answer = runtime.map(|runtime| runtime.block_on(is_alive(&url)));
    match answer {
        Ok(Ok(()) | Err(NotReady::Reported(_))) => ExitCode::SUCCESS,
        Ok(Err(NotReady::NoAnswer(why))) => {
            output::print_message(&format!("{} does not respond: {}", clean(&url), clean(&why)));
            ExitCode::FAILURE
        }
        Err(error) => {
            output::print_message(&format!("cannot start: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn report(
    url: &str,
    state: &str,
    answer: Result<(), NotReady>,
    out: &Output,
) -> Result<(), Failure> {
    let reason = answer.as_ref().err().map(NotReady::why);
    if out.json {
        out.json(&serde_json::json!({ state: answer.is_ok(), "url": url, "reason": reason }))?;
        return answer.map_err(|_| Failure::silent(Exit::No));
    }
    match reason {
        None if out.quiet => Ok(()),
        None => out.line(&format!("{} is {state}", clean(url))),
        Some(_) if out.quiet => Err(Failure::silent(Exit::No)),
        Some(why) => Err(Failure::new(Exit::No, format!("{url} is not {state}: {why}"))),
    }
}
