//! The results of a run.

use std::time::Duration;

use super::Fault;
use crate::Capabilities;

/// The results of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The URL of the database, without the password.
    pub url: String,
    /// The first part of all keys of the run.
    pub prefix: String,
    /// What the driver reports about the database.
    pub capabilities: Capabilities,
    /// The results of the conformance suite.
    pub promises: Vec<Finding>,
    /// The results under faults.
    pub faults: Vec<Finding>,
    /// The latencies of operations, or why they could not be measured.
    pub latencies: Vec<(&'static str, Result<Latency, String>)>,
    /// Why rows may be left below the prefix. `None`: nothing is left.
    pub left_behind: Option<String>,
    /// Whether the run was interrupted.
    pub was_interrupted: bool,
    /// The duration of the run, including the cleanup.
    pub took: Duration,
}

impl Report {
    /// Whether the database passes: all promises were checked and hold, and nothing is left behind.
    pub fn holds(&self) -> bool {
        let well = |finding: &Finding| {
            matches!(finding.verdict, Verdict::Holds | Verdict::DoesNotApply(_))
        };
        let measured = self.latencies.iter().all(|(_, latency)| latency.is_ok());
        let is_whole = !self.was_interrupted && self.left_behind.is_none() && measured;
        is_whole && self.promises.iter().chain(&self.faults).all(well)
    }

    /// Whether a check has shown a fault of the database, and was not only left out.
    pub fn is_broken(&self) -> bool {
        let mut findings = self.promises.iter().chain(&self.faults);
        findings.any(|finding| matches!(finding.verdict, Verdict::Broken(_)))
    }
}

/// The result for one promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the promise, in words joined by underscores.
    pub name: &'static str,
    /// The injected fault; `None` in the conformance suite.
    pub fault: Option<Fault>,
    /// The result.
    pub verdict: Verdict,
}

/// The result of checking a promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It holds.
    Holds,
    /// It does not hold, for this reason.
    Broken(String),
    /// It was not checked completely, for this reason. The result is unknown.
    NotTried(String),
    /// It cannot be checked on this database, for this reason.
    DoesNotApply(String),
}

/// The latency of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    /// The number of samples.
    pub samples: usize,
    /// The median.
    pub p50: Duration,
    /// The 99th percentile.
    pub p99: Duration,
    /// The maximum.
    pub max: Duration,
}

impl Latency {
    /// The latency of these samples; zero if there are none.
    pub(super) fn of(mut spans: Vec<Duration>) -> Self {
        spans.sort_unstable();
        let rank = |percent: usize| (spans.len() * percent).div_ceil(100).saturating_sub(1);
        let of = |percent| spans.get(rank(percent)).copied().unwrap_or_default();
        Latency { samples: spans.len(), p50: of(50), p99: of(99), max: of(100) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_actual_samples() {
        let latency = Latency::of((1..=200).rev().map(Duration::from_millis).collect());
        assert_eq!(latency.p50, Duration::from_millis(100));
        assert_eq!(latency.p99, Duration::from_millis(198));
        assert_eq!(latency.max, Duration::from_millis(200));
        let one = Latency::of(vec![Duration::from_millis(7)]);
        assert_eq!((one.samples, one.p50, one.p99), (1, one.max, one.max));
        assert_eq!(Latency::of(vec![]).samples, 0);
    }
}
