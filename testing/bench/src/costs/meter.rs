//! A server over a new database, and the cost of work that is done there.

use std::cell::RefCell;
use std::time::Instant;

use tenure_bench::BenchError;
use tenure_bench::spread::median;
use tenure_bench::tenure::Tenure;

use super::database::MeteredDatabase;
use super::figures::{Counts, Figure, Quantity};
use super::options::{Group, Kind, Options};
use crate::databases::failed;
use crate::library::Library;
use crate::servers::{self, OwnServer};

pub(super) struct Meter<'a> {
    pub(super) options: &'a Options,
    pub(super) tenure: Tenure,
    /// Before the database, so that it ends first.
    server: OwnServer,
    pub(super) database: MeteredDatabase,
    group: Group,
    kind: Kind,
    figures: RefCell<Vec<Figure>>,
}

/// How far the counters have risen.
pub(super) struct Usage {
    pub(super) counts: Counts,
    /// The time between their two readings.
    pub(super) seconds: f64,
}

impl<'a> Meter<'a> {
    pub(super) async fn start(
        options: &'a Options,
        group: Group,
        kind: Kind,
    ) -> Result<Self, BenchError> {
        let database = MeteredDatabase::start(kind).map_err(failed)?;
        let (server, tenure) =
            servers::start_with_defaults(&options.program, Some(&database.url())).await?;
        let figures = RefCell::default();
        Ok(Meter { options, tenure, server, database, group, kind, figures })
    }

    pub(super) async fn start_second_server(&self) -> Result<(OwnServer, Tenure), BenchError> {
        let url = self.database.url();
        servers::start_with_defaults(&self.options.program, Some(&url)).await
    }

    pub(super) async fn connect_library(&self) -> Result<Library, BenchError> {
        Library::connect(&self.server.options()).await
    }

    /// Returns the usage of one of the operations that `work` consists of.
    pub(super) async fn measure(
        &self,
        operations: u32,
        work: impl Future<Output = Result<(), BenchError>>,
    ) -> Result<Usage, BenchError> {
        let (before, began) = (self.read_counters()?, Instant::now());
        work.await?;
        let duration = began.elapsed().as_secs_f64();
        let mut counts = self.read_counters()?;
        counts.iter_mut().for_each(|(quantity, count)| *count -= before[quantity]);
        counts.insert(Quantity::Milliseconds, duration * 1e3);
        let total = Usage { counts, seconds: began.elapsed().as_secs_f64() };
        let mut usage = total.divide(operations.into());
        usage.counts.insert(Quantity::Rate, f64::from(operations) / duration);
        Ok(usage)
    }

    /// Repeats an operation `count` times in each round, and returns the median usage of one.
    pub(super) async fn repeat(
        &self,
        count: u32,
        mut operation: impl AsyncFnMut() -> Result<(), BenchError>,
    ) -> Result<Usage, BenchError> {
        let mut rounds = Vec::new();
        for _ in 0..self.options.rounds {
            let round = async {
                for _ in 0..count {
                    operation().await?;
                }
                Ok(())
            };
            rounds.push(self.measure(count, round).await?);
        }
        Ok(Usage::median(&rounds))
    }

    /// Adds rows to the table.
    pub(super) fn report(&self, work: &str, usage: &Usage, quantities: &[Quantity]) {
        let (group, kind, seconds) = (self.group, self.kind, usage.seconds);
        self.figures.borrow_mut().extend(quantities.iter().filter_map(|&quantity| {
            let value = *usage.counts.get(&quantity)?;
            Some(Figure { group, kind, work: work.to_owned(), quantity, value, seconds })
        }));
    }

    pub(super) fn into_figures(self) -> Vec<Figure> {
        self.figures.take()
    }

    fn read_counters(&self) -> Result<Counts, BenchError> {
        let mut counts = self.database.read_counters()?;
        let time =
            self.server.process().cpu_time().ok_or_else(|| failed("its server has ended"))?;
        counts.insert(Quantity::ServerTime, time.as_secs_f64() * 1e3);
        Ok(counts)
    }
}

impl Usage {
    pub(super) fn median(rounds: &[Self]) -> Self {
        let of = |quantity| median(rounds.iter().map(|it| it.counts[quantity]).collect());
        Usage {
            counts: rounds[0].counts.keys().map(|quantity| (*quantity, of(quantity))).collect(),
            seconds: median(rounds.iter().map(|it| it.seconds).collect()),
        }
    }

    pub(super) fn divide(&self, divisor: f64) -> Self {
        let counts = self.counts.iter().map(|(quantity, count)| (*quantity, count / divisor));
        Usage { counts: counts.collect(), seconds: self.seconds / divisor }
    }
}
