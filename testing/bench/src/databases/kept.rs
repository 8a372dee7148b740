//! Counts the writes that keep sessions alive in a database.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_bench::BenchError;
use tenure_core::{
    Acquire, Answer, Command, Lease, LeaseRecord, Life, OpenSession, RequestName, SessionHandle,
    SessionSecret,
};
use tenure_database::{Database, Scope};
use tenure_store::{Interceptor, Memory, Request, intercept};
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Plan;
use super::engine::{Engine, caller, random_bytes, unexpected};
use super::writes::failed;

/// Keep-alives within the TTL of a session.
const KEEP_ALIVES: u32 = 3;

/// The writes of many sessions during one TTL.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kept {
    pub(crate) sessions: usize,
    /// Locks that each of them held.
    pub(crate) locks_each: usize,
    /// Writes of sessions' records.
    pub(crate) session_writes: u64,
    /// All other writes.
    pub(crate) other_writes: u64,
    /// The mean value of a session's write.
    pub(crate) bytes_per_write: f64,
}

/// Keeps sessions alive for one TTL, on a store in memory. Call it inside a `LocalSet`.
pub(super) async fn run(plan: &Plan) -> Result<Kept, BenchError> {
    let &Plan { sessions, locks_each, ttl, .. } = plan;
    let writes = Arc::new(WriteCounts::default());
    let store = intercept(Arc::new(Memory::new()), writes.clone());
    let engine = Engine::open(store, Scope::All).await?;
    let ready = Rc::new(Barrier::new(sessions + 1));
    let mut running = JoinSet::new();
    for number in 0..sessions {
        let (database, ready) = (engine.0.clone(), ready.clone());
        running.spawn_local(async move {
            let session = hold(&database, number, locks_each, ttl).await;
            ready.wait().await;
            keep(&database, session?, ttl).await
        });
    }
    ready.wait().await;
    let before = writes.counts();
    tokio::time::sleep(ttl).await;
    while let Some(done) = running.join_next().await {
        done.expect("a session does not panic")?;
    }
    let [session_writes, bytes, other_writes] = writes.counts_since(before);
    engine.0.stop().await;
    let bytes_per_write = bytes as f64 / session_writes.max(1) as f64;
    Ok(Kept { sessions, locks_each, session_writes, other_writes, bytes_per_write })
}

/// Opens a session and takes its locks.
async fn hold(
    database: &Database,
    number: usize,
    locks_each: usize,
    ttl: Duration,
) -> Result<SessionHandle, BenchError> {
    let open = OpenSession {
        caller: caller(),
        ttl,
        note: None,
        request: RequestName::Unnamed,
        secret: SessionSecret::from_random(random_bytes()?),
    };
    let opened = ask(database, Command::OpenSession(Box::new(open))).await?;
    let Answer::Opened(opened) = opened else { return Err(unexpected(&opened)) };
    for lock in 0..locks_each {
        let acquire = Acquire {
            caller: caller(),
            life: Life::Session(opened.session),
            lease: LeaseRecord::Plain(Lease::from_random(random_bytes()?)),
            ..Acquire::exclusive(&format!("bench/{number}/{lock}"), ttl)
        };
        match ask(database, Command::Acquire(Box::new(acquire))).await? {
            Answer::Granted(_) => {}
            other => return Err(unexpected(&other)),
        }
    }
    Ok(opened.session)
}

/// Sends the keep-alives of one TTL.
async fn keep(
    database: &Database,
    session: SessionHandle,
    ttl: Duration,
) -> Result<(), BenchError> {
    // Not at the beginning or end of the time that is counted.
    let first = Instant::now() + ttl / KEEP_ALIVES / 2;
    for number in 0..KEEP_ALIVES {
        tokio::time::sleep_until(first + ttl / KEEP_ALIVES * number).await;
        match ask(database, Command::KeepAlive { session }).await? {
            Answer::KeptAlive(_) => {}
            other => return Err(unexpected(&other)),
        }
    }
    Ok(())
}

async fn ask(database: &Database, command: Command) -> Result<Answer, BenchError> {
    database.submit(command).await.map(|reply| reply.answer).map_err(failed)
}

/// Counts what is written to a store.
#[derive(Default)]
struct WriteCounts {
    session_writes: AtomicU64,
    session_bytes: AtomicU64,
    other_writes: AtomicU64,
}

impl Interceptor for WriteCounts {
    fn inspect(&self, request: Request<'_>) {
        let Request::Write { key, value, .. } = request else { return };
        if key.as_str().starts_with("sessions/") {
            let bytes = value.map_or(0, |value| value.len());
            self.session_writes.fetch_add(1, Ordering::Relaxed);
            self.session_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        } else {
            self.other_writes.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl WriteCounts {
    fn counts(&self) -> [u64; 3] {
        [&self.session_writes, &self.session_bytes, &self.other_writes]
            .map(|count| count.load(Ordering::Relaxed))
    }

    fn counts_since(&self, before: [u64; 3]) -> [u64; 3] {
        let now = self.counts();
        std::array::from_fn(|index| now[index] - before[index])
    }
}
