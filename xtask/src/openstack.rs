//! Runs the recipes of `docs/program/from-openstack.md` in OpenStack's own programs.

use std::path::Path;

use crate::pytest::Pytest;
use crate::tools::{self, PYTHON, Tool};
use crate::{Outcome, rust_tests};

pub(crate) const TOOLS: &[Tool] = &[PYTHON, Tool::PythonVenv, Tool::Database("mysql")];

/// Checks format, linter and types of the tests, and runs them.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn run(root: &Path) -> Outcome {
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    let suite = Pytest::install(root, "testing/openstack")?;
    suite.lint()?;
    suite.test("tests", &[])
}
