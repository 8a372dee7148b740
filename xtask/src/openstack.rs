//! Runs the drivers and plugins of the Python package in OpenStack's own programs.

use std::path::Path;

use crate::pytest::Pytest;
use crate::tools::{self, PYTHON, Tool};
use crate::{Outcome, rust_tests};

pub(crate) const TOOLS: &[Tool] =
    &[PYTHON, Tool::PythonVenv, Tool::Database("mysql"), Tool::Database("postgres")];

/// Checks the types of the tests, and runs them.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn run(root: &Path) -> Outcome {
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    let suite = Pytest::install(root, "testing/openstack")?;
    suite.check_types()?;
    suite.test("tests", &[])
}
