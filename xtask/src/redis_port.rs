//! Tests the Redis port from outside: its commands, faults on several nodes, and real lock libraries.

use std::path::Path;

use crate::tools::{self, GO, JDK, MAVEN, NODE, NPM, OPENSSL, Tool};
use crate::{Outcome, python, rust_tests, turn};

pub(crate) const TOOLS: &[Tool] =
    &[GO, JDK, MAVEN, NODE, NPM, OPENSSL, Tool::Database("postgres"), Tool::Database("redis")];
/// What `--all` needs besides.
pub(crate) const ALL_LIBRARIES_TOOLS: &[Tool] = &[
    Tool::Program("php", "php-cli"),
    Tool::Library("php-illuminate-cache"),
    Tool::Library("php-illuminate-redis"),
    Tool::Library("php-predis"),
    Tool::Library("php-redis"),
    Tool::Library("php-symfony-lock"),
    Tool::Program("ruby", "ruby"),
    Tool::Library("ruby-redis"),
];

/// Checks the types of the tests, and runs them with four libraries, or with all.
///
/// # Errors
/// If an argument is unknown or a command fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let turn = format!("--turn={}", turn::current(root)?);
    let (more_tools, options): (&[Tool], &[&str]) = match arguments {
        [] => (&[], &[&turn]),
        // Many of the further tests compute more than they wait, so fewer run at once, to keep the libraries' timeouts.
        ["--all"] => (ALL_LIBRARIES_TOOLS, &["--all-libraries", "--numprocesses=4"]),
        _ => return Err("usage: cargo xtask redis-port [--all]".to_owned()),
    };
    tools::provide(&[TOOLS, more_tools].concat())?;
    rust_tests::build_program(root)?;
    let suite = python::suite(root, "testing/redis-port")?;
    suite.check_types()?;
    suite.test("tests", options)
}
