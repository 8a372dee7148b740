//! Runs a random test with fixed seeds, and shortens a case that fails.

use std::ops::Range;

/// Batches of one case.
const BATCHES: u64 = 100;

pub(crate) struct Failure {
    /// The batches up to the one that failed.
    pub(crate) log: Vec<String>,
    pub(crate) finding: String,
}

/// Calls a test with the number of each case and a seed for each of its batches. `TENURE_CASES=FROM..TO` replaces the
/// first `count` cases.
pub(crate) fn search(count: u64, test: impl Fn(u64, &[u64]) -> Result<(), Failure>) {
    for case in requested_cases().unwrap_or(0..count) {
        let mut seeds = Vec::from_iter(case * BATCHES..(case + 1) * BATCHES);
        let Err(mut failure) = test(case, &seeds) else { continue };
        for length in [32, 16, 8, 4, 2, 1, 2, 1, 1] {
            for from in (0..seeds.len()).step_by(length).rev() {
                let fewer = [&seeds[..from], &seeds[seeds.len().min(from + length)..]].concat();
                if let Err(shorter) = test(case, &fewer) {
                    (seeds, failure) = (fewer, shorter);
                }
            }
        }
        panic!("case {case}:\n{}\n{}", failure.log.join("\n"), failure.finding);
    }
}

fn requested_cases() -> Option<Range<u64>> {
    let text = std::env::var("TENURE_CASES").ok()?;
    let range =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    Some(range.expect("TENURE_CASES is a range such as 0..20000"))
}
