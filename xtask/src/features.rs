//! Builds and runs `testing/features`: the Rust libraries in a program that enables awkward features of their dependencies.

use std::path::Path;
use std::process::Command;

use crate::step::{cargo, cargo_with_clippy, program_path, run_command};
use crate::tools::{self, Tool};
use crate::{Outcome, lint, rust_tests};

/// For native TLS.
pub(crate) const TOOLS: &[Tool] =
    &[Tool::Library("libssl-dev"), Tool::Program("pkg-config", "pkg-config")];

pub(crate) const MANIFEST: &str = "--manifest-path=testing/features/Cargo.toml";

pub(crate) fn run(root: &Path) -> Outcome {
    rust_tests::build_program(root)?;
    build(root)?;
    let mut checks = Command::new(program_path("debug", "tenure-features"));
    tenure_test_databases::tenure::remove_settings(&mut checks);
    checks.env("TENURE_BIN", program_path("debug", "tenure"));
    run_command(checks)
}

/// Also runs clippy.
pub(crate) fn build(root: &Path) -> Outcome {
    tools::provide(TOOLS)?;
    lint::install_components(root)?;
    run_command(cargo(root, &["fetch", "--locked", MANIFEST])).map_err(|error| {
        format!("{error}\nIf a library's dependencies have changed, run: cargo update --workspace {MANIFEST}")
    })?;
    // In the workspace's target directory, many dependencies are already built.
    let mut build = cargo_with_clippy(root, &["build", "--locked", MANIFEST, "--target-dir"]);
    build.arg(program_path("", ""));
    run_command(build)
}

/// Writes the libraries' present version into the program's lock file.
pub(crate) fn update_lock_file(root: &Path) -> Outcome {
    run_command(cargo(root, &["update", "--quiet", "--workspace", MANIFEST]))
}
