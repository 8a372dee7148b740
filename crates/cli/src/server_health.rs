//! Asks servers whether they are alive or ready.

mod probe;

use std::convert::Infallible;

use tenure::config::DEFAULT_URL;
use tenure::{ConnectError, Error, Tenure};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connection::Connection;
use crate::failure::Failure;
use probe::{ANSWER_TIMEOUT, Endpoint, HealthCheck};

pub(crate) use probe::NotReady;

/// The URL of the first server that reports to be ready. If none does, the reason that a server gives is more useful
/// than a missing response. A failure: no server gives a reason, and the client cannot connect to one of them.
pub(crate) async fn ready_server(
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
        // Only a response says when to try again.
        Ok(Err(Error::Unavailable { why, retry_after })) if !retry_after.is_zero() => {
            Err(NotReady::Reported(why))
        }
        // The check changes nothing, so an unknown outcome is only a missing response.
        Ok(Err(Error::Unknown { why, .. } | Error::Unavailable { why, .. })) => {
            Err(NotReady::NoAnswer(why))
        }
        Ok(answer) => answer.map_err(|error| NotReady::Reported(error.to_string())),
        Err(_) => {
            Err(NotReady::NoAnswer(format!("no response within {} s", ANSWER_TIMEOUT.as_secs())))
        }
    }
}

/// Whether all servers of the connection are on this machine.
pub(crate) fn is_on_this_machine(connection: &Connection) -> bool {
    let url = connection.settings().url.as_deref().unwrap_or(DEFAULT_URL);
    servers(url).into_iter().all(|url| Endpoint::on_this_machine(url).is_some())
}

/// The servers in a URL. In the URL of a database, commas separate its own hosts.
fn servers(url: &str) -> Vec<&str> {
    if url.starts_with("http") { url.split(',').map(str::trim).collect() } else { vec![url] }
}

/// Whether one of the servers in a URL responds.
pub(crate) async fn is_alive(url: &str) -> Result<(), NotReady> {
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
