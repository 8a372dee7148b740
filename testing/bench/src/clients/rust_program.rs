//! The program that takes locks with the Rust library, or with rslock.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, io};

use rustix::time::{ClockId, clock_gettime};
use tenure::Tenure;
use tenure_bench::spread::{Spread, micros};

use super::load::{Figures, Turn};

/// Makes the benchmark's executable this program.
pub const FLAG: &str = "--rust-program";
const REDIS_TTL: Duration = Duration::from_secs(15);

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone)]
enum Locker {
    Tenure(Tenure),
    Redis(rslock::LockManager),
}

/// Runs the turn of each line of standard input, and prints its figures.
///
/// # Errors
/// If a line is invalid, or a library reports an error.
pub fn run() -> Fallible<()> {
    let (runtime, mut clients) = (tokio::runtime::Runtime::new()?, Vec::new());
    for line in io::stdin().lines() {
        let turn: Turn = serde_json::from_str(&line?)?;
        while clients.len() < turn.clients {
            clients.push(runtime.block_on(Locker::connect())?);
        }
        let figures = runtime.block_on(measure(&clients, Arc::new(turn)))?;
        println!("{}", serde_json::to_string(&figures)?);
    }
    Ok(())
}

async fn measure(clients: &[Locker], turn: Arc<Turn>) -> Fallible<Figures> {
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    let (before, end) = (cpu_time()?, Instant::now() + Duration::from_secs_f64(turn.seconds));
    let workers = Vec::from_iter((0..turn.workers).map(|worker| {
        tokio::spawn(clients[worker % turn.clients].clone().work(turn.clone(), worker, end))
    }));
    let (mut waits, mut in_time) = (Vec::new(), 0);
    for worker in workers {
        let own = worker.await??;
        // The last cycle of a worker ends after the turn.
        in_time += own.len().saturating_sub(1);
        waits.extend(own);
    }
    Ok(Figures {
        cycles_per_second: in_time as f64 / turn.seconds,
        cpu_us: micros(cpu_time()? - before) / waits.len() as f64,
        wait_p99_ms: Spread::of(waits).summary().p99_us / 1e3,
        server_cpu_us: None,
    })
}

impl Locker {
    async fn connect() -> Fallible<Self> {
        let url = env::var("BENCH_URL")?;
        Ok(match &*env::var("BENCH_LIBRARY")? {
            "redis" => Locker::Redis(rslock::LockManager::new(vec![url])),
            _ => Locker::Tenure(Tenure::connect(&url).await?),
        })
    }

    /// Returns the wait of each cycle.
    async fn work(self, turn: Arc<Turn>, worker: usize, end: Instant) -> Fallible<Vec<Duration>> {
        let (mut waits, random) = (Vec::new(), RandomState::new());
        while Instant::now() < end {
            let name = match random.hash_one(waits.len()).checked_rem(turn.locks as u64) {
                Some(lock) => format!("{}{lock}", turn.prefix),
                None => format!("{}{worker}-{}", turn.prefix, waits.len()),
            };
            let began = Instant::now();
            let work = async {
                waits.push(began.elapsed());
                if turn.work_ms > 0 {
                    // Real time: it stands for the work.
                    tokio::time::sleep(Duration::from_millis(turn.work_ms)).await;
                }
            };
            self.with_lock(&name, work).await?;
        }
        Ok(waits)
    }

    async fn with_lock(&self, name: &str, work: impl Future<Output = ()>) -> Fallible<()> {
        match self {
            Locker::Tenure(tenure) => {
                let grant = tenure.lock(name).acquire().await?;
                work.await;
                grant.release().await?;
            }
            Locker::Redis(redis) => {
                let lock = redis.acquire_no_guard(name, REDIS_TTL).await?;
                work.await;
                redis.unlock(&lock).await;
            }
        }
        Ok(())
    }
}
