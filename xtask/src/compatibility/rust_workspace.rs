//! Builds the baseline's driver for Rust, and runs its Rust tests with the present library.
//!
//! Both are further members of a workspace that links to the present one. Cargo then chooses the same features as for the
//! present tests, and finds the dependencies and the present crates already built.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::baseline::{Baseline, read, write};
use super::{Extent, drivers, libraries};
use crate::step::{at, cargo, program_path, read_output, remove_directory};
use crate::{Outcome, rust_tests, tools};

/// The directories of the workspace's members.
const LINKED: [&str; 3] = ["crates", "testing", "xtask"];
/// The manifests in `testing/compatibility/rust`.
const ADDED: [&str; 2] = ["driver", "tests"];
const WORKSPACE: &str = "workspace";

/// Most tests wait for much of their time.
const TEST_THREADS: &str = "--test-threads=8";

/// Runs the tests; those on databases only with [`Extent::All`].
pub(super) fn test(baseline: &Baseline, extent: Extent) -> Outcome {
    let mut test = Command::new(build(baseline, extent)?);
    // In the checkout, the library would find the key that a server has left in `tenure-data`.
    test.arg(TEST_THREADS).current_dir(&baseline.directory);
    if extent == Extent::All {
        tools::provide(rust_tests::TOOLS)?;
    }
    crate::pytest::run_tests(test)
}

pub(super) fn build_driver(baseline: &Baseline, extent: Extent) -> Result<PathBuf, String> {
    build(baseline, extent).map(|_| program_path("debug", "baseline-driver"))
}

/// Builds the driver and the tests, and returns the program of the tests.
pub(super) fn build(baseline: &Baseline, extent: Extent) -> Result<PathBuf, String> {
    drivers::extract(baseline)?;
    libraries::public_tests(baseline, &libraries::RUST)?;
    let _lock = baseline.lock(WORKSPACE)?;
    let mut build = cargo(&create(baseline)?, &["build", "--profile=test", "--workspace"]);
    build.args(["--bin=baseline-driver", "--test=baseline", "--target-dir"]);
    build.arg(program_path("debug", "").parent().expect("it is in the target directory"));
    build.args((extent == Extent::All).then_some("--features=baseline-tests/databases"));
    build.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    let messages = read_output(build)?;
    let mut messages = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let tests = messages.rfind(|message| message["target"]["name"] == "baseline");
    let path = tests.and_then(|tests| tests["executable"].as_str().map(PathBuf::from));
    path.ok_or_else(|| "cargo has built no tests".to_owned())
}

fn create(baseline: &Baseline) -> Result<PathBuf, String> {
    let (root, workspace) = (&baseline.repository, baseline.directory.join(WORKSPACE));
    remove_directory(&workspace)?;
    for name in ADDED {
        let (member, manifest) =
            (workspace.join(name), format!("testing/compatibility/rust/{name}.toml"));
        fs::create_dir_all(&member).map_err(at(&member))?;
        write(&member.join("Cargo.toml"), &read(&root.join(manifest))?)?;
    }
    for name in LINKED {
        symlink(root.join(name), workspace.join(name)).map_err(at(&workspace))?;
    }
    write(&workspace.join("Cargo.lock"), &read(&root.join("Cargo.lock"))?)?;
    write(&workspace.join("Cargo.toml"), &adapt_manifest(&read(&root.join("Cargo.toml"))?))?;
    Ok(workspace)
}

/// Adds the members. The baseline's `tenure-core` is not optimised, because a client runs little of it.
fn adapt_manifest(present: &str) -> String {
    let members: String = ADDED.iter().map(|name| format!("\"{name}\", ")).collect();
    let core = concat!("\n\"tenure-core@", env!("CARGO_PKG_VERSION"), "\".opt-level");
    present
        .replacen("\nmembers = [", &format!("\nmembers = [{members}"), 1)
        .replace("\ntenure-core.opt-level", core)
}
