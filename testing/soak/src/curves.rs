//! What is measured over time, and whether it levels off.

use std::collections::BTreeMap;

use crate::options::Setup;

pub(crate) const MEGABYTE: f64 = 1e6;
/// How much higher the last round may end than earlier ones, besides [`Quantity::tolerance`].
pub(crate) const GROWTH_FACTOR_MAX: f64 = 1.2;

/// What a curve shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "`title` describes each")]
pub enum Quantity {
    Memory,
    Descriptors,
    Connections,
    Streams,
    Renewal,
    Size,
    DatabaseConnections,
    Watches,
    UnusedNames,
    Names,
}

/// The measurements of one set-up. Times are seconds since its start.
#[derive(Debug, Default)]
pub struct Curves {
    /// For each quantity and server, the times and values. The storage and the clients count as server 0.
    pub points: BTreeMap<Quantity, BTreeMap<usize, Vec<(f64, f64)>>>,
    /// When each phase began.
    pub phases: Vec<(f64, &'static str)>,
    /// When each round began.
    pub rounds: Vec<f64>,
}

impl Quantity {
    /// The name, with the unit.
    pub fn title(self) -> &'static str {
        match self {
            Quantity::Memory => "memory, MB",
            Quantity::Descriptors => "descriptors",
            Quantity::Connections => "connections",
            Quantity::Streams => "streams",
            Quantity::Renewal => "longest renewal, ms",
            Quantity::Size => "size of the storage, MB",
            Quantity::DatabaseConnections => "connections to the database",
            Quantity::Watches => "watches in the database",
            Quantity::UnusedNames => "unused names in the storage",
            Quantity::Names => "names used so far",
        }
    }

    /// How much it may rise by chance, or while bounded buffers fill. `None`: it need not level off.
    pub fn tolerance(self, setup: Setup) -> Option<f64> {
        match self {
            Quantity::Memory => Some(32.0),
            // A node keeps the log since its last snapshot but one, and takes a snapshot after 64 MiB.
            Quantity::Size if setup == Setup::Cluster => Some(135.0),
            Quantity::Size => Some(32.0),
            Quantity::Descriptors | Quantity::Connections | Quantity::DatabaseConnections => {
                Some(12.0)
            }
            Quantity::Streams | Quantity::Watches => Some(1.0),
            Quantity::Renewal | Quantity::UnusedNames | Quantity::Names => None,
        }
    }
}

impl Curves {
    /// Adds a value that is later than all others of its curve.
    pub fn add(&mut self, quantity: Quantity, server: usize, point: (f64, f64)) {
        self.points.entry(quantity).or_default().entry(server).or_default().push(point);
    }

    /// Compares the latest value of server 0 with the first half of the rounds: bytes with their peak, because freed
    /// ones are kept for reuse, and counts with the end of that half.
    ///
    /// # Errors
    /// If the curve has risen, or has no values to compare.
    pub fn check_level(&self, quantity: Quantity, tolerance: f64) -> Result<(), String> {
        let points = self.points.get(&quantity).and_then(|it| it.get(&0)).ok_or("no values")?;
        let half = self.rounds[0]..self.rounds[self.rounds.len() / 2];
        let mut earlier = points.iter().filter(|(at, _)| half.contains(at)).map(|point| point.1);
        let earlier = match quantity {
            Quantity::Memory | Quantity::Size => earlier.reduce(f64::max),
            _ => earlier.next_back(),
        };
        let latest = points.last().filter(|(at, _)| Some(at) >= self.rounds.last());
        let (earlier, (_, latest)) = earlier.zip(latest).ok_or("too few values")?;
        if *latest > earlier * GROWTH_FACTOR_MAX + tolerance {
            return Err(format!("rose from {earlier:.0} to {latest:.0}"));
        }
        Ok(())
    }
}

/// Adds up the series of a metric in the text format of Prometheus.
pub(crate) fn sum_of_metric(text: &str, name: &str) -> f64 {
    let series = text.lines().filter_map(|line| line.strip_prefix(name));
    let series = series.filter(|rest| rest.starts_with([' ', '{']));
    series.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}
