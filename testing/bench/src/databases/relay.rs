//! Measures how fast one lock moves between clients: with one engine, and with what the database itself offers.

use std::time::Duration;

use tenure_bench::BenchError;
use tenure_bench::hand_over::{self, HandOver, WAITERS};
use tenure_store::Survives;

use super::Subject;
use super::engine::Engine;
use super::mysql::GetLock;
use super::postgres::{AdvisoryLock, PolledRow};
use crate::markdown::{self, database_name, grouped, milliseconds};
use crate::peers::etcd::Etcd;

/// One lock with many clients, on one database and in one implementation.
pub(super) struct Relay {
    database: String,
    /// The name of the implementation.
    lock: &'static str,
    /// Whether the lock is stored on disk, so that it survives the server's process.
    lasts: bool,
    hand_over: HandOver,
}

impl Relay {
    /// The median of each figure over several runs.
    pub(super) fn median(runs: &[Self]) -> Self {
        let first = runs.first().expect("there is at least one round");
        let hand_overs: Vec<HandOver> = runs.iter().map(|run| run.hand_over).collect();
        Relay {
            database: first.database.clone(),
            hand_over: HandOver::median(&hand_overs),
            ..*first
        }
    }
}

/// Measures each implementation.
pub(super) async fn round(subject: &Subject, period: Duration) -> Result<Vec<Relay>, BenchError> {
    let mut round = vec![by_engine(subject, period).await?];
    for (lock, lasts, hand_over) in by_itself(subject, period).await? {
        round.push(Relay { database: subject.driver.clone(), lock, lasts, hand_over });
    }
    Ok(round)
}

pub(super) fn table(relays: &[Relay]) -> String {
    let rows = relays.iter().map(|Relay { database, lock, lasts, hand_over }| {
        vec![
            database_name(database),
            lock.to_string(),
            if *lasts { "yes" } else { "no" }.to_owned(),
            grouped(hand_over.per_second),
            milliseconds(hand_over.latency.p99_us),
        ]
    });
    let heading = ["database", "lock", "on disk", "grants/s", "release to grant, p99 ms"];
    let table = markdown::table(&heading, 3, rows);
    format!("{WAITERS} clients want the same lock, and release it at once:\n\n{table}")
}

async fn by_engine(subject: &Subject, period: Duration) -> Result<Relay, BenchError> {
    let engine = Engine::open(subject.store.clone()).await?;
    let hand_over = hand_over::run(&engine, period).await;
    engine.0.stop().await;
    let lasts = subject.store.capabilities().survives != Survives::Nothing;
    Ok(Relay { database: subject.driver.clone(), lock: "Tenure", lasts, hand_over: hand_over? })
}

/// The database's own locks: their name, whether they are stored on disk, and how fast they are.
async fn by_itself(
    subject: &Subject,
    period: Duration,
) -> Result<Vec<(&'static str, bool, HandOver)>, BenchError> {
    let url = subject.url.clone();
    Ok(match subject.driver.as_str() {
        "etcd" => {
            let etcd = Etcd { url: subject.http()?, process: None };
            vec![("`etcdctl lock`", true, hand_over::run(&etcd, period).await?)]
        }
        "postgres" => {
            let polled = PolledRow { url: url.clone() };
            let polled = hand_over::run(&polled, period).await?;
            let advisory = hand_over::run(&AdvisoryLock { url }, period).await?;
            vec![
                ("a row, polled every 10 ms", true, polled),
                ("`pg_advisory_lock`", false, advisory),
            ]
        }
        "mysql" => {
            let in_memory = hand_over::run(&GetLock { url }, period).await?;
            vec![("`GET_LOCK`", false, in_memory)]
        }
        _ => vec![],
    })
}
