//! Tests the Redis port from outside: its commands, faults on three nodes, and real lock libraries.

use std::path::Path;

use crate::pytest::Pytest;
use crate::{Outcome, clients, servers, suite};

/// Builds the program, and runs the tests with three libraries, or with all.
///
/// # Errors
/// If an argument is unknown or a command fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let options: &[&str] = match arguments {
        [] => &[],
        ["--all"] => &["--all-libraries"],
        _ => return Err("usage: cargo xtask redis-port [--all]".to_owned()),
    };
    suite::build(root)?;
    check_with(root, options)
}

/// Checks format, linter and types of the tests, and runs them. The debug program must have been built.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    check_with(root, &[])
}

fn check_with(root: &Path, options: &[&str]) -> Outcome {
    clients::install_tools()?;
    servers::install_named(&["redis"])?;
    let suite = Pytest::install(root, "redis-port")?;
    suite.lint()?;
    suite.test("tests", options)
}
