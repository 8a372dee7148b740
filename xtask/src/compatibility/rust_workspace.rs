//! Builds the baseline's driver for Rust, and runs its Rust tests with the present library.
//!
//! Both are further members of a workspace that links to the present one. Cargo then chooses the same features as for the
//! present tests, and finds the dependencies and the present crates already built.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use super::baseline::{Baseline, read, write};
use super::{Extent, drivers, libraries};
use crate::step::{at, cargo_with_clippy, program_path, remove_directory};
use crate::{Outcome, rust_tests, tools};

/// The directories of the workspace's members.
const LINKED: [&str; 3] = ["crates", "testing", "xtask"];
/// The manifests in `testing/compatibility/rust`.
const ADDED: [&str; 2] = ["driver", "tests"];

/// Most tests wait for much of their time.
const TEST_THREADS: &str = "--test-threads=8";

/// Runs the tests; those on databases only with [`Extent::All`].
pub(super) fn test(baseline: &Baseline, extent: Extent) -> Outcome {
    let mut test = Command::new(build_tests(baseline, extent)?);
    // The library would find the key that the user's own server has left in the default directory.
    test.arg(TEST_THREADS)
        .current_dir(&baseline.directory)
        .env("XDG_STATE_HOME", &baseline.directory);
    if extent == Extent::All {
        tools::provide(rust_tests::TOOLS)?;
    }
    crate::pytest::run_tests(test)
}

pub(super) fn build_driver(baseline: &Baseline) -> Result<PathBuf, String> {
    build(baseline, &["--example=baseline-driver"])
}

pub(super) fn build_tests(baseline: &Baseline, extent: Extent) -> Result<PathBuf, String> {
    libraries::public_tests(baseline, &libraries::RUST)?;
    match extent {
        Extent::Quick => build(baseline, &["--test=baseline"]),
        Extent::All => build(baseline, &["--test=baseline", "--features=baseline-tests/databases"]),
    }
}

/// Returns the one program that the options select.
fn build(baseline: &Baseline, options: &[&str]) -> Result<PathBuf, String> {
    drivers::extract(baseline)?;
    let mut build =
        cargo_with_clippy(&create(baseline)?, &["build", "--profile=test", "--workspace"]);
    build.args(options).arg("--target-dir").arg(program_path("", ""));
    let messages = rust_tests::run_build(build)?;
    let program = messages.iter().find_map(|message| message["executable"].as_str());
    program.map(PathBuf::from).ok_or_else(|| "cargo has built no program".to_owned())
}

/// Keeps an unchanged workspace, because clippy compiles again after each write of its manifest.
fn create(baseline: &Baseline) -> Result<PathBuf, String> {
    let root = &baseline.repository;
    let manifest = adapt_manifest(&read(&root.join("Cargo.toml"))?);
    let lock_file = read(&root.join("Cargo.lock"))?;
    let inputs = format!("{} {manifest} {lock_file} {}", root.display(), baseline.suite_digest()?);
    baseline.make_once("workspace", &inputs, |workspace| {
        remove_directory(workspace)?;
        for name in ADDED {
            let original = root.join(format!("testing/compatibility/rust/{name}.toml"));
            fs::create_dir_all(workspace.join(name)).map_err(at(workspace))?;
            write(&workspace.join(name).join("Cargo.toml"), &read(&original)?)?;
        }
        for name in LINKED {
            symlink(root.join(name), workspace.join(name)).map_err(at(workspace))?;
        }
        write(&workspace.join("Cargo.lock"), &lock_file)?;
        write(&workspace.join("Cargo.toml"), &manifest)
    })
}

/// Adds the members. The baseline's `tenure-core` is not optimised, because a client runs little of it.
fn adapt_manifest(present: &str) -> String {
    let members: String = ADDED.iter().map(|name| format!("\"{name}\", ")).collect();
    let core = concat!("\n\"tenure-core@", env!("CARGO_PKG_VERSION"), "\".opt-level");
    present
        .replacen("\nmembers = [", &format!("\nmembers = [{members}"), 1)
        .replace("\ntenure-core.opt-level", core)
}
