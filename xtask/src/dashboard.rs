//! Checks the dashboard in a real browser.

use std::path::Path;

use crate::pytest::run_tests;
use crate::step::shell;
use crate::tools::{self, NODE, NPM, Tool};
use crate::{Outcome, rust_tests};

pub(crate) const TOOLS: &[Tool] =
    &[NODE, NPM, Tool::Program("chromium", "chromium"), Tool::Library("fonts-liberation")];
pub(crate) const DIRECTORY: &str = "crates/server/dashboard";

/// Builds the program, because it contains the page. Then checks types and tests, or takes screenshots.
///
/// # Errors
/// If an argument is unknown or a command fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let script = match arguments {
        [] => "check",
        ["--screenshots"] => "screenshots",
        _ => return Err("usage: cargo xtask dashboard [--screenshots]".to_owned()),
    };
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    let script = format!("npm ci --ignore-scripts --no-audit --no-fund && npm run {script}");
    run_tests(shell(&root.join(DIRECTORY), &script))
}
