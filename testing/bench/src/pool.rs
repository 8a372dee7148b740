//! Compares how fast a released member of a pool and a released plain lock reach the next waiter.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tenure::{AcquireError, Grant, Tenure};
use tenure_bench::spread::Spread;
use tenure_bench::{BenchError, on_own_thread};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::library::failed;
use crate::markdown::table;
use crate::servers::{KEY, start_with_defaults};
use crate::versus::Match;

const MEMBERS: usize = 8;
const WAITERS: usize = 100;
const RELEASES_PER_ROUND: usize = 24;
const STEP_MAX: Duration = Duration::from_secs(120);
const QUEUE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns a table of medians in Markdown, for the built-in storage and each database.
///
/// # Errors
/// If a server does not start, or rejects a request.
pub fn run(plan: &Match, urls: &[String]) -> Result<String, BenchError> {
    on_own_thread(async || {
        let mut rows = vec![measure(plan, None).await?];
        for url in urls {
            rows.push(measure(plan, Some(url)).await?);
        }
        let together = format!("last of {MEMBERS} members released together, ms");
        Ok(table(&["storage", "plain lock, ms", "member, ms", "ratio", &together], 1, rows))
    })
}

async fn measure(plan: &Match, store: Option<&str>) -> Result<Vec<String>, BenchError> {
    let (server, _) = start_with_defaults(&plan.program, store).await?;
    let url = server.options().url;
    let mut plain = Jobs::start(&url, vec!["bench/plain".to_owned()]).await?;
    let members = (0..MEMBERS).map(|number| format!("bench/pool/{number}"));
    let mut pool = Jobs::start(&url, members.collect()).await?;
    let [mut of_plain, mut of_member, mut of_all] = [const { Vec::new() }; 3];
    for _ in 0..plan.rounds {
        for _ in 0..RELEASES_PER_ROUND {
            of_plain.push(plain.pass_on(1).await?);
            of_member.push(pool.pass_on(1).await?);
        }
        of_all.push(pool.pass_on(MEMBERS).await?);
    }
    let [plain_ms, member_ms, all_ms] =
        [of_plain, of_member, of_all].map(|times| Spread::of(times).summary().p50_us / 1e3);
    let storage = store.and_then(|url| url.split(':').next()).unwrap_or("built-in");
    let figures = [plain_ms, member_ms, member_ms / plain_ms, all_ms].map(|it| format!("{it:.2}"));
    Ok([storage.to_owned()].into_iter().chain(figures).collect())
}

/// The holders and waiters of some locks, each with its own connection and session.
struct Jobs {
    names: Vec<String>,
    holders: VecDeque<(Tenure, Grant)>,
    waiters: JoinSet<Result<(Tenure, Grant), AcquireError>>,
}

impl Jobs {
    async fn start(url: &str, names: Vec<String>) -> Result<Self, BenchError> {
        let mut jobs = Jobs { names, holders: VecDeque::new(), waiters: JoinSet::new() };
        for number in 0..jobs.names.len() + WAITERS {
            let connected =
                Tenure::at(url).api_key(KEY).session_ttl(STEP_MAX).retry(STEP_MAX).connect().await;
            jobs.enqueue(connected.map_err(|error| failed("connecting", &error))?);
            if number < jobs.names.len() {
                jobs.await_grant().await?;
            }
        }
        jobs.await_queues().await?;
        Ok(jobs)
    }

    /// Releases the oldest grants, and returns the time until as many waiters have one. The former holders wait again.
    async fn pass_on(&mut self, count: usize) -> Result<Duration, BenchError> {
        let (clients, grants): (Vec<_>, Vec<_>) = self.holders.drain(..count).unzip();
        let began = Instant::now();
        drop(grants);
        for _ in 0..count {
            self.await_grant().await?;
        }
        let took = began.elapsed();
        clients.into_iter().for_each(|client| self.enqueue(client));
        self.await_queues().await?;
        Ok(took)
    }

    fn enqueue(&mut self, client: Tenure) {
        let names = self.names.clone();
        self.waiters.spawn(async move {
            let request =
                if names.len() == 1 { client.locks(names) } else { client.any_lock(names) };
            let grant = request.acquire().await?;
            Ok((client, grant))
        });
    }

    async fn await_grant(&mut self) -> Result<(), BenchError> {
        let next = timeout(STEP_MAX, self.waiters.join_next()).await;
        let next = next.map_err(|error| failed("waiting for a grant", &error))?;
        let acquired = next.expect("a job waits").expect("a job does not panic");
        self.holders.push_back(acquired.map_err(|error| failed("acquire", &error))?);
        Ok(())
    }

    async fn await_queues(&self) -> Result<(), BenchError> {
        let (client, began) = (&self.holders[0].0, Instant::now());
        for name in &self.names {
            loop {
                sleep(QUEUE_CHECK_INTERVAL).await;
                let view =
                    client.why(name.as_str()).await.map_err(|error| failed("why", &error))?;
                if view.queue_length == WAITERS {
                    break;
                }
                if began.elapsed() > STEP_MAX {
                    return Err(BenchError::answer(name, format!("{} waiters", view.queue_length)));
                }
            }
        }
        Ok(())
    }
}
