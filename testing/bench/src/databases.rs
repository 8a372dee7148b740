//! Measures locks on a database: the cycles of one client, and how fast one lock moves between clients compared with the
//! database's own locks.
//!
//! Everything runs on one thread of this process, except the library, which always has its own.

mod engine;
pub(crate) mod mysql;
pub(crate) mod postgres;
mod relay;

use std::sync::Arc;
use std::time::Duration;

use tenure::Tenure;
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::cycles::{self, Cycles};
use tenure_bench::spread::median;
use tenure_store::{BadUrl, Store, StoreUrl};

use crate::markdown::{database_name, grouped};
use engine::Library;
use relay::Relay;

/// The lock that [`cycles::run`] gives its first client.
const LOCK: &str = "bench/cycles/0";

/// A database that is measured.
struct Subject {
    /// The driver, as in a URL.
    driver: String,
    text: String,
    url: StoreUrl,
    store: Arc<dyn Store>,
}

/// Returns the figures as Markdown. The measurement leaves its rows in the databases.
///
/// # Errors
/// If a database cannot be reached or rejects a request.
pub async fn rates(urls: &[String], rounds: usize, period: Duration) -> Result<String, BenchError> {
    let (mut alone, mut relays) = (Vec::new(), Vec::new());
    for url in urls {
        let subject = Subject::open(url).await?;
        let name = database_name(&subject.driver);
        eprintln!("{name}");
        let (mut rates, mut busy) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            rates.push(by_library(&subject, period).await?.per_second);
            busy.push(relay::round(&subject, period).await?);
        }
        alone.push(format!("{} on {name}", grouped(median(rates))));
        relays.extend(each(busy).iter().map(|runs| Relay::median(runs)));
    }
    let (alone, busy) = (alone.join(", "), relay::table(&relays));
    Ok(format!("Cycles per second of one client of the Rust library: {alone}.\n\n{busy}"))
}

/// For `map_err`: the error of a database or a client library.
pub(crate) fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::io("a database")(std::io::Error::other(error.to_string()))
}

async fn by_library(subject: &Subject, period: Duration) -> Result<Cycles, BenchError> {
    let library = Library(Tenure::connect(&subject.text).await.map_err(failed)?);
    // The start of the session is not part of a cycle.
    let mut first = library.client(LOCK).await?;
    first.acquire().await?;
    first.release().await?;
    let cycles = cycles::run(&library, 1, period).await;
    library.0.close().await.map_err(failed)?;
    cycles
}

impl Subject {
    async fn open(text: &str) -> Result<Self, BenchError> {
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
fn each<T>(rounds: Vec<Vec<T>>) -> Vec<Vec<T>> {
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
