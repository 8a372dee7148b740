//! Measures conditional writes of rows: with the database's own client, and with the library, which also adds a change
//! to the feed.

use std::time::Duration;

use bytes::Bytes;
use tenure::{Revision, Table, Tenure};
use tenure_bench::BenchError;
use tenure_bench::contender::Contender;
use tenure_bench::cycles::{self, Cycles};
use tenure_bench::process::Process;

use super::writer::VALUE_BYTES;
use crate::databases::Subject;
use crate::databases::overhead::by_own_client;
use crate::databases::writes::{Record, Writes, failed};

/// Clients that write at the same time, each its own row.
const CLIENTS: [usize; 2] = [1, 8];

/// Equal writes by two clients; a cycle is two of them.
#[derive(Debug, Clone)]
pub(crate) struct RowWrites {
    pub(crate) database: String,
    pub(crate) own_client: Cycles,
    pub(crate) library: Cycles,
}

impl RowWrites {
    /// The median of each figure over several runs.
    pub(super) fn median(runs: &[Self]) -> Self {
        let of = |cycles: fn(&Self) -> Cycles| {
            Cycles::median(&runs.iter().map(cycles).collect::<Vec<_>>())
        };
        let database = runs.first().expect("there is at least one round").database.clone();
        RowWrites { database, own_client: of(|run| run.own_client), library: of(|run| run.library) }
    }
}

/// One run of each on each database whose own client we measure.
pub(super) async fn round(
    subjects: &[Subject],
    period: Duration,
) -> Result<Vec<RowWrites>, BenchError> {
    let value = "x".repeat(VALUE_BYTES);
    let mut round = Vec::new();
    for subject in subjects {
        for clients in CLIENTS {
            let bytes = Bytes::from(value.clone());
            let own_client = by_own_client(subject, bytes, clients, period).await?;
            let Some(own_client) = own_client else { continue };
            let tenure = Tenure::connect(&subject.text).await.map_err(failed)?;
            let rows = Rows { table: tenure.table("bench"), value: value.clone() };
            let library = cycles::run(&rows, clients, period).await?;
            tenure.close().await.map_err(failed)?;
            round.push(RowWrites { database: subject.driver.clone(), own_client, library });
        }
    }
    Ok(round)
}

/// A table, written through the library.
struct Rows {
    table: Table<String>,
    value: String,
}

struct Row {
    table: Table<String>,
    key: String,
    value: String,
    revision: Revision,
}

impl Contender for Rows {
    type Client = Writes<Row>;

    async fn client(&self, key: &str) -> Result<Self::Client, BenchError> {
        let (table, value) = (self.table.clone(), self.value.clone());
        let revision = match table.get(key).await.map_err(failed)? {
            Some(entry) => entry.revision,
            None => table.create(key, &value).await.map_err(failed)?,
        };
        Ok(Writes(Row { table, key: key.to_owned(), value, revision }))
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Record for Row {
    async fn write(&mut self) -> Result<(), BenchError> {
        let written = self.table.swap(&self.key, &self.value, self.revision).await;
        self.revision = written.map_err(failed)?;
        Ok(())
    }
}
