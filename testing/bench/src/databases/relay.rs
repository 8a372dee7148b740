//! Measures how fast one lock moves between clients: with one engine, and with what the database itself offers.

use std::time::Duration;

use tenure_bench::BenchError;
use tenure_bench::hand_over::{self, HandOver};
use tenure_bench::spread::median;
use tenure_database::Scope;
use tenure_store::Survives;

use super::Subject;
use super::engine::Engine;
use super::mysql::GetLock;
use super::postgres::{AdvisoryLock, PolledRow};
use super::zookeeper::ZooKeeperRecipe;
use crate::peers::etcd::Etcd;

/// The databases' own locks.
const ETCD_LOCK: Way = Way::Own("`etcdctl lock`");
const POLLED_ROW: Way = Way::Own("a row, polled every 10 ms");
const ADVISORY_LOCK: Way = Way::Own("`pg_advisory_lock`");
const RECIPE: Way = Way::Own("ZooKeeper's lock recipe");
const GET_LOCK: Way = Way::Own("`GET_LOCK`");

/// The implementation of the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// Our engine.
    Engine,
    /// The way that the database's manual describes.
    Own(&'static str),
}

/// One lock with many clients, on one database and in one implementation.
#[derive(Debug, Clone)]
pub(crate) struct Relay {
    pub(crate) database: String,
    pub(crate) way: Way,
    /// Whether the lock is stored on disk, so that it survives the server's process.
    pub(crate) lasts: bool,
    pub(crate) hand_over: HandOver,
    /// Writes of the record for one acquire and one release. Known only for our engine.
    pub(crate) writes: Option<f64>,
}

impl Relay {
    /// The median of each figure over several runs.
    pub(super) fn median(runs: &[Self]) -> Self {
        let first = runs.first().expect("there is at least one round");
        let hand_overs: Vec<HandOver> = runs.iter().map(|run| run.hand_over).collect();
        let writes: Option<Vec<f64>> = runs.iter().map(|run| run.writes).collect();
        Relay {
            database: first.database.clone(),
            way: first.way,
            lasts: first.lasts,
            hand_over: HandOver::median(&hand_overs),
            writes: writes.map(median),
        }
    }
}

/// Measures each implementation on each database.
pub(super) async fn round(
    subjects: &[Subject],
    period: Duration,
) -> Result<Vec<Relay>, BenchError> {
    let mut round = Vec::new();
    for subject in subjects {
        round.push(by_engine(subject, period).await?);
        for (way, lasts, hand_over) in by_itself(subject, period).await? {
            let database = subject.driver.clone();
            round.push(Relay { database, way, lasts, hand_over, writes: None });
        }
    }
    Ok(round)
}

async fn by_engine(subject: &Subject, period: Duration) -> Result<Relay, BenchError> {
    let engine = Engine::open(subject.store.clone(), Scope::All).await?;
    let hand_over = hand_over::run(&engine, period).await;
    let meters = engine.0.metrics();
    let hand_overs = meters.commands() as f64 / 2.0;
    let writes = Some(meters.writes() as f64 / hand_overs.max(1.0));
    engine.0.stop().await;
    let (database, way) = (subject.driver.clone(), Way::Engine);
    let lasts = subject.store.capabilities().survives != Survives::Nothing;
    Ok(Relay { database, way, lasts, hand_over: hand_over?, writes })
}

/// The database's own locks: their name, whether they are stored on disk, and how fast they are.
async fn by_itself(
    subject: &Subject,
    period: Duration,
) -> Result<Vec<(Way, bool, HandOver)>, BenchError> {
    let url = subject.url.clone();
    Ok(match subject.driver.as_str() {
        "etcd" => {
            let etcd = Etcd { url: subject.http()?, process: None };
            vec![(ETCD_LOCK, true, hand_over::run(&etcd, period).await?)]
        }
        "postgres" => {
            let polled = PolledRow { url: url.clone() };
            let polled = hand_over::run(&polled, period).await?;
            let advisory = hand_over::run(&AdvisoryLock { url }, period).await?;
            vec![(POLLED_ROW, true, polled), (ADVISORY_LOCK, false, advisory)]
        }
        "zookeeper" => {
            let recipe = hand_over::run(&ZooKeeperRecipe { url }, period).await?;
            vec![(RECIPE, true, recipe)]
        }
        "mysql" => {
            let in_memory = hand_over::run(&GetLock { url }, period).await?;
            vec![(GET_LOCK, false, in_memory)]
        }
        _ => vec![],
    })
}
