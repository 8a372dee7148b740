//! Measures many held locks, and many waiters for one lock.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::contender::{Client, Contender};
use crate::error::BenchError;
use crate::http::{Server, parse};
use crate::process::Process;
use crate::spread::{Latency, Spread};
use crate::tenure::{Tenure, TenureClient, acquire, lease, release};

/// Connections that acquire and release the many locks, and tasks that connect the many waiters.
const CONNECTIONS: usize = 64;
/// How often the other lock is released while the clients wait.
const RELEASES: usize = 500;
/// The server's memory is measured when it has not changed for this long.
const CALM: Duration = Duration::from_secs(1);
/// After this time, the memory is measured as it is.
const CALM_MAX: Duration = Duration::from_secs(15);
/// How long it may take until all clients are queued.
const QUEUED_MAX: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

/// What a held lock costs in the server's memory.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Held {
    /// Locks held at once.
    pub locks: usize,
    /// Growth of the server's resident memory, per lock.
    pub bytes_per_lock: f64,
}

/// How long a release takes while many clients wait for another lock.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Waiting {
    /// Waiters for one lock, each with an open request on its own connection.
    pub waiters: usize,
    /// A release of another lock meanwhile.
    pub release: Latency,
}

/// Holds `locks` locks, and returns how much the memory of each server process has grown. Call it inside a `LocalSet`,
/// and before anything has made the memory grow and shrink.
pub async fn hold(
    tenure: &Tenure,
    processes: &[Process],
    locks: usize,
) -> Result<Option<Vec<Held>>, BenchError> {
    let Some(before) = calm_bytes(processes).await else { return Ok(None) };
    let held = take_all(tenure, locks).await?;
    let after = calm_bytes(processes).await;
    give_back(tenure, held).await?;
    let grown = |after: Vec<u64>| {
        let each = after.iter().zip(&before).map(|(after, before)| after.saturating_sub(*before));
        each.map(|bytes| Held { locks, bytes_per_lock: bytes as f64 / locks as f64 }).collect()
    };
    Ok(after.map(grown))
}

/// Lets `waiters` clients wait for one lock, and releases another one. Call it inside a `LocalSet`.
pub async fn wait(tenure: &Tenure, waiters: usize) -> Result<Waiting, BenchError> {
    let mut holder = tenure.client("bench/crowd").await?;
    holder.acquire().await?;
    let crowd = gather(tenure, waiters).await?;
    until_queued(&tenure.server, waiters as u64).await?;
    let mut other = tenure.client("bench/other").await?;
    let mut durations = Vec::with_capacity(RELEASES);
    for _ in 0..RELEASES {
        other.acquire().await?;
        let began = Instant::now();
        other.release().await?;
        durations.push(began.elapsed());
    }
    // The waiters disconnect before the holder releases the lock, or each of them would be granted it.
    drop(crowd);
    until_gone(&tenure.server).await?;
    holder.release().await?;
    Ok(Waiting { waiters, release: Spread::of(durations).summary() })
}

/// Returns the name and the lease of each lock.
async fn take_all(tenure: &Tenure, locks: usize) -> Result<Vec<(String, String)>, BenchError> {
    let mut running = JoinSet::new();
    for first in 0..CONNECTIONS {
        let server = tenure.server.clone();
        let names =
            (first..locks).step_by(CONNECTIONS).map(|number| format!("bench/held/{number:06}"));
        running.spawn_local(async move {
            let mut connection = server.connect().await?;
            let mut taken = Vec::new();
            for name in names {
                let body = connection.expect(acquire(&server, &name), 200).await?;
                taken.push((name, lease(&body)?));
            }
            Ok(taken)
        });
    }
    all(running).await
}

async fn give_back(tenure: &Tenure, held: Vec<(String, String)>) -> Result<(), BenchError> {
    let mut running = JoinSet::new();
    for share in held.chunks(held.len().div_ceil(CONNECTIONS).max(1)) {
        let (server, share) = (tenure.server.clone(), share.to_vec());
        running.spawn_local(async move {
            let mut connection = server.connect().await?;
            for (name, lease) in share {
                connection.expect(release(&server, &name, &lease), 200).await?;
            }
            Ok(Vec::<()>::new())
        });
    }
    all(running).await.map(drop)
}

/// Connects the waiters and sends their requests, which stay open.
async fn gather(tenure: &Tenure, waiters: usize) -> Result<Vec<TenureClient>, BenchError> {
    let mut running = JoinSet::new();
    for first in 0..CONNECTIONS.min(waiters) {
        let (tenure, share) = (tenure.clone(), (first..waiters).step_by(CONNECTIONS));
        running.spawn_local(async move {
            let mut crowd = Vec::new();
            for _ in share {
                let mut client = tenure.client("bench/crowd").await?;
                client.join_queue().await?;
                crowd.push(client);
            }
            Ok(crowd)
        });
    }
    all(running).await
}

async fn until_queued(server: &Server, waiters: u64) -> Result<(), BenchError> {
    until(server, |queued| queued >= waiters).await
}

async fn until_gone(server: &Server) -> Result<(), BenchError> {
    until(server, |queued| queued == 0).await
}

/// Polls the server's count of waiters.
async fn until(server: &Server, enough: impl Fn(u64) -> bool) -> Result<(), BenchError> {
    #[derive(Deserialize)]
    struct Stats {
        waiters: u64,
    }
    let mut connection = server.connect().await?;
    let began = Instant::now();
    loop {
        let body = connection.expect(server.get("/v1/stats"), 200).await?;
        let queued = parse::<Stats>("GET /v1/stats", &body)?.waiters;
        if enough(queued) {
            return Ok(());
        }
        if began.elapsed() > QUEUED_MAX {
            let counted = format!(
                "that only {queued} clients wait after {} s (lower --waiters, or let the server accept more connections)",
                QUEUED_MAX.as_secs()
            );
            return Err(BenchError::answer("GET /v1/stats", counted));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the memory of each process when it has stopped changing.
async fn calm_bytes(processes: &[Process]) -> Option<Vec<u64>> {
    let resident =
        || processes.iter().map(|process| process.resident_bytes()).collect::<Option<Vec<_>>>();
    let began = Instant::now();
    let mut last = resident()?;
    while began.elapsed() < CALM_MAX {
        tokio::time::sleep(CALM).await;
        let now = resident()?;
        if now == last {
            break;
        }
        last = now;
    }
    Some(last)
}

/// Returns the results of all tasks, or the first error.
async fn all<T: 'static>(
    mut running: JoinSet<Result<Vec<T>, BenchError>>,
) -> Result<Vec<T>, BenchError> {
    let mut gathered = Vec::new();
    while let Some(done) = running.join_next().await {
        gathered.extend(done.expect("a client does not panic")?);
    }
    Ok(gathered)
}
