//! Checks the dependencies of the Rust code with `cargo deny`, by the rules of `deny.toml`.

use std::path::Path;
use std::process::Command;

use crate::Outcome;
use crate::step::run_command;
use crate::tools::conda_program;

/// Also checks the advisories, by the newest version of their database.
///
/// # Errors
/// If a dependency breaks a rule, or the database cannot be reached.
pub(crate) fn check_all(root: &Path) -> Outcome {
    check(root, &["licenses", "sources", "advisories"])
}

/// The checks whose result depends only on the checkout.
pub(crate) fn check_licenses_and_sources(root: &Path) -> Outcome {
    check(root, &["licenses", "sources"])
}

fn check(root: &Path, subjects: &[&str]) -> Outcome {
    let mut deny = Command::new(conda_program("cargo-deny=0.19.0", "cargo-deny")?);
    deny.args(["--locked", "--workspace", "check"]).args(subjects).current_dir(root);
    run_command(deny)
}
