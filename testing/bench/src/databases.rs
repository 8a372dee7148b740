//! Measures locks on a database: their cost compared with the database's own client, and how fast one lock moves between
//! clients compared with the database's own locks.
//!
//! Everything runs on one thread of this process, except the library, which always has its own.

mod engine;
pub(crate) mod mysql;
pub(crate) mod overhead;
pub(crate) mod postgres;
mod redis;
mod relay;
mod table;
pub(crate) mod writes;
mod zookeeper;

use std::sync::Arc;
use std::time::Duration;

use tenure_store::{BadUrl, Store, StoreUrl};

use crate::markdown::{database_name, grouped};
use crate::setting;
use overhead::Overhead;
use relay::Relay;
use tenure_bench::spread::median;
use tenure_bench::{BenchError, on_own_thread};
use writes::failed;

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench --databases";

/// What to measure, and how long to take.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The databases. The measurement leaves its rows there.
    pub urls: Vec<String>,
    /// Runs of each kind, taken in turns; the median counts.
    pub rounds: usize,
    /// How long one run lasts, after its warm-up.
    pub period: Duration,
}

/// The figures; prints as Markdown tables.
#[derive(Debug, Clone)]
pub struct Findings {
    /// Command, day, machine and versions.
    setting: String,
    overheads: Vec<Overhead>,
    relays: Vec<Relay>,
}

/// A database that is measured.
pub(crate) struct Subject {
    /// The driver, as in a URL.
    pub(crate) driver: String,
    pub(crate) text: String,
    url: StoreUrl,
    store: Arc<dyn Store>,
}

/// Runs the measurement. Blocks until it is done.
///
/// # Errors
/// If a database cannot be reached or rejects a request.
pub fn run(plan: &Plan) -> Result<Findings, BenchError> {
    let setting = setting::describe(COMMAND, &setting::DATABASES, plan.rounds);
    on_own_thread(async || {
        let mut subjects = Vec::new();
        for text in &plan.urls {
            subjects.push(Subject::open(text).await?);
        }
        let mut overheads: Vec<Vec<Overhead>> = Vec::new();
        let mut relays: Vec<Vec<Relay>> = Vec::new();
        for round in 1..=plan.rounds {
            eprintln!("round {round} of {}", plan.rounds);
            overheads.push(overhead::round(&subjects, plan.period).await?);
            relays.push(relay::round(&subjects, plan.period).await?);
        }
        Ok(Findings {
            setting,
            overheads: each(overheads).iter().map(|runs| Overhead::median(runs)).collect(),
            relays: each(relays).iter().map(|runs| Relay::median(runs)).collect(),
        })
    })
}

/// The part of the measurement that the manual shows, as Markdown: the rate of one client, and that of a busy lock.
pub(crate) async fn rates(
    urls: &[String],
    rounds: usize,
    period: Duration,
) -> Result<String, BenchError> {
    let (mut alone, mut relays) = (Vec::new(), Vec::new());
    for url in urls {
        let subject = Subject::open(url).await?;
        let name = database_name(&subject.driver);
        eprintln!("{name}");
        let (mut rates, mut busy) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            rates.push(overhead::by_library(&subject, period).await?.per_second);
            busy.push(relay::round(std::slice::from_ref(&subject), period).await?);
        }
        alone.push(format!("{} on {name}", grouped(median(rates))));
        relays.extend(each(busy).iter().map(|runs| Relay::median(runs)));
    }
    let (alone, busy) = (alone.join(", "), table::relay_table(&relays));
    Ok(format!("Cycles per second of one client of the Rust library: {alone}.\n\n{busy}"))
}

impl Subject {
    pub(crate) async fn open(text: &str) -> Result<Self, BenchError> {
        let url: StoreUrl = text.parse().map_err(|error: BadUrl| failed(error))?;
        let store = tenure_store::open(&url).await.map_err(failed)?;
        if url.driver == "postgres" {
            postgres::prepare(&url).await?;
        }
        Ok(Subject { driver: url.driver.clone(), text: text.to_owned(), url, store })
    }

    /// The URL of etcd's own protocol.
    fn http(&self) -> Result<String, BenchError> {
        let address = self.url.addresses(2379).into_iter().next();
        address.map(|address| format!("http://{address}")).ok_or_else(|| failed("no host"))
    }
}

/// Groups the results of all rounds by what they measure.
pub(crate) fn each<T>(rounds: Vec<Vec<T>>) -> Vec<Vec<T>> {
    let mut each: Vec<Vec<T>> = Vec::new();
    for round in rounds {
        for (index, run) in round.into_iter().enumerate() {
            match each.get_mut(index) {
                Some(runs) => runs.push(run),
                None => each.push(vec![run]),
            }
        }
    }
    each
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_one_thing_are_put_together() {
        assert_eq!(each(vec![vec![1, 10], vec![2, 20]]), [vec![1, 2], vec![10, 20]]);
    }
}
