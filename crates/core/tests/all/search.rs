//! Chooses the cases of a random test, and shortens a case that fails.

use std::collections::BTreeSet;
use std::ops::Range;

/// Batches of one case.
const BATCHES: u64 = 100;

pub(crate) struct Failure {
    /// The batches up to the one that failed.
    pub(crate) log: Vec<String>,
    pub(crate) finding: String,
}

/// The first `count` cases and those that have ever failed, unless `TENURE_CASES=FROM..TO` names others.
pub(crate) fn cases(count: u64, failed_before: &[u64]) -> BTreeSet<u64> {
    match requested_cases() {
        Some(requested) => requested.collect(),
        None => (0..count).chain(failed_before.iter().copied()).collect(),
    }
}

/// Calls a test with the number of each case and a seed for each of its batches. Names all cases that fail, and shows
/// the first.
pub(crate) fn search(cases: &BTreeSet<u64>, test: impl Fn(u64, &[u64]) -> Result<(), Failure>) {
    let seeds_of = |case| Vec::from_iter(case * BATCHES..(case + 1) * BATCHES);
    let failed = Vec::from_iter(cases.iter().filter(|&&case| test(case, &seeds_of(case)).is_err()));
    let Some(&&case) = failed.first() else { return };
    let mut seeds = seeds_of(case);
    for length in [32, 16, 8, 4, 2, 1, 2, 1, 1] {
        for from in (0..seeds.len()).step_by(length).rev() {
            let fewer = [&seeds[..from], &seeds[seeds.len().min(from + length)..]].concat();
            if test(case, &fewer).is_err() {
                seeds = fewer;
            }
        }
    }
    let Failure { log, finding } = test(case, &seeds).expect_err("the test is repeatable");
    panic!("case {case}:\n{}\n{finding}\n{}", log.join("\n"), advice(&failed));
}

/// What to do about cases that have failed.
pub(crate) fn advice(failed: &[&u64]) -> String {
    format!("failed cases: {failed:?}; add them to FAILED_BEFORE, so that each run repeats them")
}

fn requested_cases() -> Option<Range<u64>> {
    let text = std::env::var("TENURE_CASES").ok()?;
    let range =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    Some(range.expect("TENURE_CASES is a range such as 0..20000"))
}
