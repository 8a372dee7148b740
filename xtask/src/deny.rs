//! Checks the dependencies of the Rust code with `cargo deny`, by the rules of `deny.toml`.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::Outcome;
use crate::step::run_command;
use crate::tools::conda_program;

/// The default of `cargo deny`.
const ADVISORY_DATABASE: &str = "https://github.com/RustSec/advisory-db";
const CONNECT_TIME_MAX: &str = "30s";

/// Checks licenses and sources, and advisories if their database can be reached. Returns a sentence on what was checked.
///
/// # Errors
/// If a dependency breaks a rule.
pub(crate) fn check_all(root: &Path) -> Result<&'static str, String> {
    check_licenses_and_sources(root)?;
    let mut probe = Command::new("timeout");
    probe.args([CONNECT_TIME_MAX, "git", "ls-remote", ADVISORY_DATABASE, "HEAD"]);
    probe.env("GIT_TERMINAL_PROMPT", "0").stdout(Stdio::null());
    if run_command(probe).is_err() {
        return Ok("Advisories were NOT checked, because their database cannot be reached.");
    }
    check(root, &["advisories"])?;
    Ok("Licenses, sources and advisories were checked.")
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
