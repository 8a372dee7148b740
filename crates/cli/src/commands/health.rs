//! `tenure health`: health checks for containers, supervisors and load balancers.

mod first_process;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use tenure::config::{DEFAULT_URL, shown};
use tokio::runtime::Builder;

use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, clean};
use crate::server_health::{NotReady, is_alive, ready_server};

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
            output::print_message(&format!("cannot start the health check: {error}"));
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
