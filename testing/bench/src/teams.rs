//! Measures what the trouble of team A does to the cycles and the holders of team B.

mod trouble;

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tenure::{Grant, Tenure};
use tenure_bench::{BenchError, on_own_thread};
use tenure_test_databases::loopback;

use crate::delays::network::Network;
use crate::library::failed;
use crate::markdown::table;
use crate::servers::{KEY, start_with_config};
use crate::versus::Match;
use trouble::Trouble;

const HOLDERS: usize = 6;
const HOLDER_TTL: Duration = Duration::from_secs(3);
/// Between the server and a database that is far away.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(50);

/// Returns a table in Markdown, for the built-in storage and each SQL database.
///
/// # Errors
/// If a server does not start, or rejects a request while there is no trouble.
pub fn run(plan: &Match, urls: &[String]) -> Result<String, BenchError> {
    on_own_thread(async || {
        let mut rows = vec![measure(plan, None, Duration::ZERO, Trouble::Prefixes).await?];
        for url in urls {
            for round_trip in [Duration::ZERO, SLOW_ROUND_TRIP] {
                for trouble in Trouble::LOCKED_ROWS {
                    rows.push(measure(plan, Some(url), round_trip, trouble).await?);
                }
            }
        }
        let heading = [
            "storage",
            "team A",
            "B's mean cycle, ms",
            "during the trouble",
            "ratio",
            "B's lost locks",
        ];
        Ok(table(&heading, 2, rows))
    })
}

async fn measure(
    plan: &Match,
    store: Option<&str>,
    round_trip: Duration,
    trouble: Trouble,
) -> Result<Vec<String>, BenchError> {
    let mut network = Network::new(round_trip);
    let routed = store.map(|url| route(&mut network, url));
    let (server, _) =
        start_with_config(&plan.program, routed.as_deref(), &trouble.config()).await?;
    let url = server.options().url;
    let client = connect(&url).await?;
    let mut usual = Vec::new();
    let mut troubled = Vec::new();
    let mut lost = 0;
    for _ in 0..plan.rounds {
        let holders = try_join_all((0..HOLDERS).map(|_| hold(&url))).await?;
        usual.extend(cycles(&client, plan.period).await);
        let running = trouble.begin(&url, store).await?;
        troubled.extend(cycles(&client, plan.period.max(2 * HOLDER_TTL)).await);
        lost += holders.iter().filter(|grant| grant.stop_notice().is_some()).count();
        drop(running);
    }
    // A median would hide a stall, during which few cycles end.
    let mean_ms = |times: Vec<Duration>| {
        times.iter().sum::<Duration>().as_secs_f64() * 1e3 / times.len() as f64
    };
    let [usual_ms, troubled_ms] = [usual, troubled].map(mean_ms);
    let driver = store.and_then(|url| url.split(':').next()).unwrap_or("built-in");
    let storage = match round_trip.as_millis() {
        0 => driver.to_owned(),
        distance => format!("{driver}, {distance} ms away"),
    };
    let figures = [usual_ms, troubled_ms, troubled_ms / usual_ms].map(|it| format!("{it:.2}"));
    Ok([&[storage, trouble.to_string()][..], &figures, &[lost.to_string()]].concat())
}

/// The URL of a database on the loopback interface, through the network.
fn route(network: &mut Network, url: &str) -> String {
    let address = url.rsplit('@').next().and_then(|rest| rest.split('/').next()).unwrap_or(url);
    let port = address.rsplit(':').next().and_then(|port| port.parse().ok());
    let routed = port.map(|port| network.route(loopback(port)).to_string());
    url.replace(address, routed.as_deref().unwrap_or(address))
}

async fn connect(url: &str) -> Result<Tenure, BenchError> {
    let settings = Tenure::at(url).api_key(KEY).session_ttl(HOLDER_TTL);
    settings.connect().await.map_err(|error| failed("connecting", &error))
}

/// A client with a session of its own takes a new lock.
async fn hold(url: &str) -> Result<Grant, BenchError> {
    let name = format!("b/held/{}", getrandom::u64().map_err(|error| failed("random", &error))?);
    connect(url).await?.lock(name).acquire().await.map_err(|error| failed("acquire", &error))
}

/// The times of an acquire and a release. One that fails counts as the whole period.
async fn cycles(client: &Tenure, period: Duration) -> Vec<Duration> {
    let ends_at = Instant::now() + period;
    let mut times = Vec::new();
    while Instant::now() < ends_at {
        let began = Instant::now();
        let cycle = async { client.lock("b/cycle").acquire().await.ok()?.release().await.ok() };
        let is_done = matches!(tokio::time::timeout(period, cycle).await, Ok(Some(_)));
        times.push(if is_done { began.elapsed() } else { period });
    }
    times
}
