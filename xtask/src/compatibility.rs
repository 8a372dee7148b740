//! Checks that programs and data of an earlier version work with the present one.

mod baseline;
mod rust_api;

use std::path::Path;
use std::process::Command;

use crate::pytest::Pytest;
use crate::step::run_command;
use crate::tools::{self, PYTHON, Tool};
use crate::{Outcome, python, rust_tests, torture};
use baseline::Baseline;

pub(crate) const TOOLS: &[Tool] = &[Tool::Program("git", "git"), PYTHON, Tool::PythonVenv];

type Part = (&'static str, fn(&Path, &Baseline) -> Outcome);

const PARTS: &[Part] = &[
    ("rust", rust_api::check),
    ("programs", test_programs),
    ("python", test_python),
    ("faults", inject_faults),
];

/// Python tests of the baseline that do not apply, each with the reason.
const DESELECTED: &[(&str, &str)] = &[(
    "tests/test_arguments.py::test_wrong_argument_is_named[<lambda>-ValueError-every-",
    "it expects an error for `every=0`, which programs of 2237261f use",
)];

/// Runs the named parts, or all, also after one has failed.
///
/// # Errors
/// If the history lacks the baseline, or with each part that has failed.
pub(crate) fn run(root: &Path, names: &[&str]) -> Outcome {
    let known: Vec<&str> = PARTS.iter().map(|(name, _)| *name).collect();
    if !names.iter().all(|name| known.contains(name)) {
        return Err(format!("usage: cargo xtask compatibility [{}]...", known.join(" | ")));
    }
    tools::provide(TOOLS)?;
    let baseline = Baseline::find(root)?;
    let parts = PARTS.iter().filter(|(name, _)| names.is_empty() || names.contains(name));
    let failures: Vec<String> = parts
        .filter_map(|(name, check)| {
            check(root, &baseline).err().map(|why| format!("compatibility {name}: {why}"))
        })
        .collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Compares the output of both programs, and lets each open the data of the other.
fn test_programs(root: &Path, baseline: &Baseline) -> Outcome {
    rust_tests::build_program(root)?;
    let old = format!("--old-program={}", baseline.build_program()?.display());
    let suite = Pytest::install(root, "compatibility")?;
    suite.lint()?;
    suite.test("tests", &[&old])
}

/// Runs the baseline's tests, with the examples of its pages, on the present package and server.
fn test_python(root: &Path, baseline: &Baseline) -> Outcome {
    let package = baseline.extract("python")?.join("python");
    // Some tests install the package that is beside them.
    baseline::remove(&package.join("src"))?;
    let mut copy = Command::new("cp");
    copy.args(["-R", "src", "pyproject.toml"]).arg(&package).current_dir(root.join("python"));
    run_command(copy)?;
    let mut pytest = python::prepare_pytest(root)?;
    pytest.current_dir(package);
    for (test, reason) in DESELECTED {
        println!("left out: {test}: {reason}");
        pytest.args(["--deselect", test]);
    }
    run_command(pytest)
}

fn inject_faults(root: &Path, baseline: &Baseline) -> Outcome {
    torture::with_old_program(root, &baseline.build_program()?)
}
