//! Named checks and their results.

use std::collections::BTreeMap;
use std::fmt;

/// The different failures that are kept of one check.
const FAILURES_MAX: usize = 8;

/// The checks of a run. A check can be made many times, and must pass each time.
#[derive(Debug, Default)]
pub struct Checks(BTreeMap<String, Vec<String>>);

impl Checks {
    /// Records one result. Returns whether it is a new failure that is kept.
    pub fn record(&mut self, name: &str, failure: Option<String>) -> bool {
        let failures = self.0.entry(name.to_owned()).or_default();
        let before = failures.len();
        failures.extend(failure.filter(|it| before < FAILURES_MAX && !failures.contains(it)));
        failures.len() > before
    }

    /// A line for each check that has failed.
    pub fn failures(&self) -> impl Iterator<Item = String> {
        let failed = self.0.iter().filter(|(_, failures)| !failures.is_empty());
        failed.map(|(name, failures)| format!("FAILED  {name}: {}", failures.join("; ")))
    }

    /// How many have passed.
    pub fn summary(&self) -> String {
        format!("{} of {} checks passed", self.0.len() - self.failures().count(), self.0.len())
    }
}

impl fmt::Display for Checks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut passed = self.0.iter().filter(|(_, failures)| failures.is_empty());
        passed.try_for_each(|(name, _)| writeln!(f, "ok      {name}"))?;
        self.failures().try_for_each(|failure| writeln!(f, "{failure}"))
    }
}
