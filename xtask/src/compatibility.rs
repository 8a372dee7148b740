//! Checks that programs and data of earlier versions work with the present one.

mod baseline;
mod deselected;
mod drivers;
mod libraries;
mod rust_api;
mod rust_workspace;

use std::path::Path;

use crate::jobs::{Job, Queue, Runner};
use crate::pytest::Pytest;
use crate::tools::{self, GO, JDK, MAVEN, NODE, NPM, OPENSSL, PYTHON, Tool};
use crate::{Outcome, rust_tests, soak, torture};
use baseline::{Baseline, EARLY_BUILD, RELEASE};

pub(crate) const TOOLS: &[Tool] =
    &[Tool::Program("git", "git"), GO, JDK, MAVEN, NODE, NPM, OPENSSL, PYTHON, Tool::PythonVenv];

/// The directory in `testing`.
const SUITE: &str = "compatibility";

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
    /// Whether it runs without `--all`.
    is_quick: bool,
    /// The commits that it checks with `--all`.
    baselines: &'static [&'static str],
}

const BOTH: &[&str] = &[RELEASE, EARLY_BUILD];

const PARTS: &[Part] = &[
    Part { name: "drivers", check: drivers::test, is_quick: true, baselines: &[RELEASE] },
    Part { name: "rust", check: rust_workspace::test, is_quick: true, baselines: &[RELEASE] },
    Part { name: "python", check: libraries::test_python, is_quick: true, baselines: BOTH },
    Part { name: "java", check: libraries::test_java, is_quick: true, baselines: &[RELEASE] },
    Part { name: "go", check: libraries::test_go, is_quick: true, baselines: &[RELEASE] },
    Part {
        name: "typescript",
        check: libraries::test_typescript,
        is_quick: true,
        baselines: &[RELEASE],
    },
    Part { name: "rust-api", check: rust_api::check, is_quick: false, baselines: BOTH },
    Part { name: "programs", check: test_programs, is_quick: false, baselines: BOTH },
    Part { name: "faults", check: inject_faults, is_quick: false, baselines: BOTH },
    Part { name: "upgrade", check: upgrade, is_quick: false, baselines: &[RELEASE] },
];

/// Runs the named parts, or all of an extent, also after one has failed. `build` only makes what the quick parts need.
///
/// # Errors
/// If the history lacks a baseline, or with each part that has failed.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let (extent, names) = match arguments {
        ["--all", names @ ..] => (Extent::All, names),
        names => (Extent::Quick, names),
    };
    let known: Vec<&str> = PARTS.iter().map(|part| part.name).collect();
    if arguments != ["build"] && !names.iter().all(|name| known.contains(name)) {
        let parts = known.join(" | ");
        return Err(format!("usage: cargo xtask compatibility build | [--all] [{parts}]..."));
    }
    let release = Baseline::find(root, RELEASE)?;
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    match names {
        ["build"] => build(&release),
        [] => build(&release).and_then(|()| run_as_jobs(extent)),
        names => run_parts(root, names, extent),
    }
}

/// Does all that needs only processor time, and keeps the results. `ci` does this early, with a low priority.
fn build(release: &Baseline) -> Outcome {
    rust_workspace::build(release)?;
    drivers::build(release)?;
    libraries::select_tests(release)
}

/// One at a time: the old tests need all processors to keep their time limits, which nobody can raise any more.
fn run_as_jobs(extent: Extent) -> Outcome {
    let job = |part: &Part| match extent {
        Extent::Quick => part.is_quick.then(|| Job::xtask(&[SUITE, part.name])),
        Extent::All => Some(Job::xtask(&[SUITE, "--all", part.name])),
    };
    let jobs: Vec<Job> = PARTS.iter().filter_map(job).collect();
    let runner = Runner::new(SUITE, jobs.len())?;
    runner.run(Queue { jobs, at_once: 1 });
    runner.finish()
}

fn run_parts(root: &Path, names: &[&str], extent: Extent) -> Outcome {
    let mut failures = Vec::new();
    for part in PARTS.iter().filter(|part| names.contains(&part.name)) {
        for commit in if extent == Extent::All { part.baselines } else { &[RELEASE] } {
            let baseline = Baseline::find(root, commit)?;
            let title = format!("compatibility {} with {}", part.name, baseline.name());
            println!("{title}");
            failures
                .extend((part.check)(&baseline, extent).err().map(|why| format!("{title}: {why}")));
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Compares the output of both programs, and lets each open the data of the other.
fn test_programs(baseline: &Baseline, _: Extent) -> Outcome {
    tools::provide(&[Tool::Database("postgres")])?;
    let old = format!("--old-program={}", baseline.build_program()?.display());
    install_suite(baseline)?.test("tests", &[&old])
}

fn inject_faults(baseline: &Baseline, _: Extent) -> Outcome {
    torture::with_old_program(&baseline.repository, &baseline.build_program()?)
}

fn upgrade(baseline: &Baseline, _: Extent) -> Outcome {
    tools::provide(&[Tool::Database("postgres")])?;
    soak::upgrade_from(&baseline.repository, &baseline.build_program()?)
}

/// Installs the Python tools of the suite, and checks its own code. Once, because several parts use them at the same time.
fn install_suite(baseline: &Baseline) -> Result<Pytest, String> {
    let root = &baseline.repository;
    Baseline::find(root, RELEASE)?.make_once("suite", &baseline.suite_digest()?, |_| {
        let suite = Pytest::install(root, SUITE)?;
        suite.lint()?;
        suite.test("public_tests/tests.py", &[])
    })?;
    Ok(Pytest::installed(root, SUITE))
}
