//! Checks that the programs of the last release, and the data of all releases, work with the present code.

mod baseline;
mod deselected;
mod drivers;
mod libraries;
mod rust_api;
mod rust_workspace;

use std::path::Path;

use crate::pytest::Pytest;
use crate::tools::{self, GO, JDK, MAVEN, NODE, NPM, OPENSSL, Tool};
use crate::{Outcome, python, rust_tests, soak, torture};
use baseline::{Baseline, SUITE};
pub(crate) use libraries::is_redundant;

pub(crate) const TOOLS: &[Tool] =
    &[Tool::Program("git", "git"), Tool::Database("postgres"), GO, JDK, MAVEN, NODE, NPM, OPENSSL];

const FROZEN_TESTS: &str = "tests/test_frozen.py";

/// How much of a part runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// What every change must pass.
    Quick,
    All,
}

struct Part {
    name: &'static str,
    check: fn(&Baseline, Extent) -> Outcome,
}

const QUICK_PARTS: &[Part] = &[
    Part { name: "data", check: open_frozen_data },
    Part { name: "drivers", check: drivers::test },
    Part { name: "rust", check: rust_workspace::test },
    Part { name: "python", check: libraries::test_python },
    Part { name: "java", check: libraries::test_java },
    Part { name: "go", check: libraries::test_go },
    Part { name: "typescript", check: libraries::test_typescript },
];
/// These need their name, or `--all`.
const SLOW_PARTS: &[Part] = &[
    Part { name: "rust-api", check: rust_api::check },
    Part { name: "programs", check: test_programs },
    Part { name: "faults", check: inject_faults },
    Part { name: "upgrade", check: upgrade },
];

/// Runs the named parts, or all of an extent, also after one has failed. `build` only makes what the quick parts need.
///
/// # Errors
/// If the history lacks the last release, or with each part that has failed.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let extent = if arguments.contains(&"--all") { Extent::All } else { Extent::Quick };
    let names: Vec<&str> = arguments.iter().copied().filter(|it| *it != "--all").collect();
    let known: Vec<&str> = QUICK_PARTS.iter().chain(SLOW_PARTS).map(|part| part.name).collect();
    if arguments != ["build"] && !names.iter().all(|name| known.contains(name)) {
        let parts = known.join(" | ");
        return Err(format!("usage: cargo xtask compatibility build | [--all] [{parts}]..."));
    }
    let release = Baseline::find(root)?;
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    if names == ["build"] { build(&release) } else { run_parts(&release, &names, extent) }
}

/// Compiles the drivers and the Rust tests. `ci` does this early, with a low priority.
fn build(release: &Baseline) -> Outcome {
    if !is_redundant(&release.repository, "rust") {
        rust_workspace::build_tests(release, Extent::Quick)?;
    }
    rust_workspace::build_driver(release)?;
    drivers::build(release).map(drop)
}

fn run_parts(release: &Baseline, names: &[&str], extent: Extent) -> Outcome {
    let mut failures = Vec::new();
    let slow = if names.is_empty() && extent == Extent::Quick { &[] } else { SLOW_PARTS };
    let is_chosen = |part: &&Part| names.is_empty() || names.contains(&part.name);
    for part in QUICK_PARTS.iter().chain(slow).filter(is_chosen) {
        let title = format!("compatibility {}", part.name);
        println!("{title}");
        failures.extend((part.check)(release, extent).err().map(|why| format!("{title}: {why}")));
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

fn open_frozen_data(baseline: &Baseline, _: Extent) -> Outcome {
    install_suite(baseline)?.test(FROZEN_TESTS, &[])
}

/// Compares the output of both programs, and lets each open the data of the other.
fn test_programs(baseline: &Baseline, _: Extent) -> Outcome {
    let old = format!("--old-program={}", baseline.build_program()?.display());
    install_suite(baseline)?.test("tests", &[&old, &format!("--ignore-glob=*/{FROZEN_TESTS}")])
}

fn inject_faults(baseline: &Baseline, _: Extent) -> Outcome {
    torture::with_old_program(&baseline.repository, &baseline.build_program()?)
}

fn upgrade(baseline: &Baseline, _: Extent) -> Outcome {
    soak::upgrade_from(&baseline.repository, &baseline.build_program()?)
}

/// Installs the Python tools of the suite, and tests its own code. Once, because several parts use them at the same time.
fn install_suite(baseline: &Baseline) -> Result<Pytest, String> {
    let root = &baseline.repository;
    let suite = python::suite(root, SUITE)?;
    baseline.make_once("suite", &baseline.suite_digest()?, |done| {
        suite.test("public_tests/tests.py", &[]).and_then(|()| baseline::write(done, ""))
    })?;
    Ok(suite)
}
