//! The seeds of the simulation that change with each commit.

use std::path::Path;
use std::process::Command;

use crate::jobs::Job;

/// Half of the seeds of each test begin at its value.
const FIRST_SEED: &str = "TENURE_SIM_FIRST_SEED";
/// The tests of the simulation, without those that look for injected bugs.
const REPEAT: &str = "cargo test --package tenure-sim --test all -- --skip _found";
/// Above the fixed seeds of every test.
const FIRST_SEED_MIN: u64 = 1_000_000;
/// The digits of a commit's hash that are used.
const HASH_DIGITS: usize = 12;

/// Lets the jobs of the simulation run the seeds of this commit, or those from a number that the user has set. Prints how to
/// repeat them.
pub(crate) fn vary(jobs: Vec<Job>, root: &Path, percent: u32) -> Vec<Job> {
    let first = std::env::var(FIRST_SEED).ok().filter(|text| !text.is_empty());
    let first = first.unwrap_or_else(|| first_seed(commit(root).as_deref()).to_string());
    println!("Half of the simulation's seeds begin at {first}. To repeat them:");
    println!("  TENURE_SIM_PERCENT={percent} {FIRST_SEED}={first} {REPEAT}");
    jobs.into_iter().map(|job| job.with_variable(FIRST_SEED, &first)).collect()
}

/// `None` without git, or in a source archive, which may lie inside another repository.
fn commit(root: &Path) -> Option<String> {
    let mut git = Command::new("git");
    git.arg("--git-dir").arg(root.join(".git")).args(["rev-parse", "HEAD"]);
    let output = git.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

fn first_seed(commit: Option<&str>) -> u64 {
    let number = commit.and_then(|hash| u64::from_str_radix(hash.get(..HASH_DIGITS)?, 16).ok());
    FIRST_SEED_MIN + number.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_determines_the_first_seed() {
        assert_eq!(first_seed(Some("0000000000ff3c1d9e0a7b44\n")), 1_000_255);
        assert_eq!(first_seed(Some("ffffffffffffffffffffffff\n")), 1_000_000 + (1 << 48) - 1);
    }

    #[test]
    fn source_archive_has_seeds_too() {
        let archive = tempfile::tempdir().unwrap();
        assert_eq!(first_seed(commit(archive.path()).as_deref()), FIRST_SEED_MIN);
    }
}
