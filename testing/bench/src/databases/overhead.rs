//! Measures one client that acquires and releases one lock repeatedly. That is two writes at each layer.

use std::time::Duration;

use bytes::Bytes;
use tenure::Tenure;
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::cycles::{self, Cycles};
use tenure_database::Scope;
use tenure_store::{Found, Key};

use super::Subject;
use super::engine::{Engine, Library};
use super::postgres::PostgresWrites;
use super::redis::RedisWrites;
use super::writes::{DriverWrites, EtcdWrites, failed};

/// The lock that [`cycles::run`] gives its first client.
const LOCK: &str = "bench/cycles/0";

/// Two writes of a record, measured at layers that are built upon each other.
#[derive(Debug, Clone)]
pub(crate) struct Overhead {
    pub(crate) database: String,
    /// The size of what an engine writes for this lock.
    pub(crate) record_bytes: usize,
    /// The bytes of that record, written by the database's own client.
    pub(crate) own_client: Cycles,
    /// The bytes of that record, written by our driver.
    pub(crate) driver: Cycles,
    /// Acquire and release through the engine.
    pub(crate) engine: Cycles,
    /// Acquire and release through the library.
    pub(crate) library: Cycles,
}

impl Overhead {
    /// The median of each figure over several runs.
    pub(super) fn median(runs: &[Self]) -> Self {
        let of = |cycles: fn(&Self) -> Cycles| {
            Cycles::median(&runs.iter().map(cycles).collect::<Vec<_>>())
        };
        let first = runs.first().expect("there is at least one round");
        Overhead {
            database: first.database.clone(),
            record_bytes: first.record_bytes,
            own_client: of(|run| run.own_client),
            driver: of(|run| run.driver),
            engine: of(|run| run.engine),
            library: of(|run| run.library),
        }
    }
}

/// Measures all layers of each database for which we have another client.
pub(super) async fn round(
    subjects: &[Subject],
    period: Duration,
) -> Result<Vec<Overhead>, BenchError> {
    let mut round = Vec::new();
    for subject in subjects {
        let engine = by_engine(subject, period).await?;
        let record = record(subject).await?;
        let Some(own_client) = by_own_client(subject, record.clone(), 1, period).await? else {
            continue;
        };
        let store = subject.store.clone();
        let record_bytes = record.len();
        let driver = DriverWrites { store, value: record };
        round.push(Overhead {
            database: subject.driver.clone(),
            record_bytes,
            own_client,
            driver: cycles::run(&driver, 1, period).await?,
            engine,
            library: by_library(subject, period).await?,
        });
    }
    Ok(round)
}

async fn by_engine(subject: &Subject, period: Duration) -> Result<Cycles, BenchError> {
    let engine = Engine::open(subject.store.clone(), Scope::Own).await?;
    let cycles = cycles::run(&engine, 1, period).await;
    engine.0.stop().await;
    cycles
}

pub(super) async fn by_library(subject: &Subject, period: Duration) -> Result<Cycles, BenchError> {
    let library = Library(Tenure::connect(&subject.text).await.map_err(failed)?);
    // The start of the session is not part of a cycle.
    let mut first = library.client(LOCK).await?;
    first.acquire().await?;
    first.release().await?;
    let cycles = cycles::run(&library, 1, period).await;
    library.0.close().await.map_err(failed)?;
    cycles
}

/// Writes this value on the condition of the last revision, with a number of the database's own clients; two writes are
/// a cycle. Returns `None` if we have no such client.
pub(crate) async fn by_own_client(
    subject: &Subject,
    value: Bytes,
    clients: usize,
    period: Duration,
) -> Result<Option<Cycles>, BenchError> {
    let url = subject.url.clone();
    let cycles = match subject.driver.as_str() {
        "etcd" => {
            let etcd = EtcdWrites { url: subject.http()?, value };
            cycles::run(&etcd, clients, period).await?
        }
        "postgres" => cycles::run(&PostgresWrites { url, value }, clients, period).await?,
        "redis" => cycles::run(&RedisWrites { url, value }, clients, period).await?,
        _ => return Ok(None),
    };
    Ok(Some(cycles))
}

/// Returns what the engine wrote last.
async fn record(subject: &Subject) -> Result<Bytes, BenchError> {
    let key = Key::new(&format!("locks/{LOCK}")).expect("a short name is a key");
    match subject.store.get(&key).await.map_err(failed)? {
        Found::Row(row) => Ok(row.value),
        Found::Absent { .. } => Err(failed("the lock's record is not there")),
    }
}
