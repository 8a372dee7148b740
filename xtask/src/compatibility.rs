//! Checks that programs and data of an earlier version work with the present one.

mod baseline;
mod rust_api;

use std::path::Path;
use std::process::Command;

use crate::pytest::Pytest;
use crate::step::{remove_directory, run_command};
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
const DESELECTED: &[(&str, &str)] = &[
    (
        "tests/test_arguments.py::test_wrong_argument_is_named[<lambda>-ValueError-every-",
        "it expects an error for `every=0`, which programs of 2237261f use",
    ),
    ("tests/test_runs.py::test_close_records_an_open_run_as_stopped", FREES_UNDER_WORK),
    (
        "tests/test_runs.py::test_close_ends_the_session_if_an_outcome_gets_no_response",
        FREES_UNDER_WORK,
    ),
    ("tests/test_interrupts.py::test_handler_can_close_at_any_step", FREES_UNDER_WORK),
    (
        "tests/test_losses.py::test_lost_grant_that_the_server_still_has_is_released",
        FREES_UNDER_WORK,
    ),
    ("tests/test_faults.py::test_lost_answers_are_asked_for_again", USES_INTERNALS),
    (
        "tests/test_faults.py::test_request_without_an_answer_is_cancelled_and_unavailable",
        USES_INTERNALS,
    ),
    ("tests/test_settings.py::test_proxy_and_its_headers_are_used", USES_INTERNALS),
    ("tests/test_failover.py::test_waiter_and_events_move_with_the_keep_alive", USES_INTERNALS),
    (
        "tests/test_interrupts.py::test_no_lock_stays_held_after_an_exception_at_any_step",
        USES_INTERNALS,
    ),
    ("tests/test_failover.py::test_release_leaves_a_bad_node", FOREIGN_ERROR),
    ("tests/test_failover.py::test_connection_is_not_used_after_a_503", FOREIGN_ERROR),
    ("tests/test_credentials.py::test_key_file_can_be_missing_for_a_moment", FOREIGN_ERROR),
    (
        "tests/test_runs.py::test_failed_run_is_released_if_its_outcome_gets_no_response",
        USES_INTERNALS,
    ),
    (
        "tests/test_decorators.py::test_job_runs_once_per_interval",
        "it expects the wording of the server's message for a skipped run",
    ),
    (
        "tests/test_runs.py::test_run_is_stopped_at_the_exit",
        "it expects a job to block a plain lock between runs: see docs/upgrade-steps.md",
    ),
];
const FREES_UNDER_WORK: &str = "it expects the release of a lock whose work still runs";
const USES_INTERNALS: &str = "it depends on private names, or on the routes that the client uses";
const FOREIGN_ERROR: &str = "its mock sends an error that is not in Tenure's format";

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
    remove_directory(&package.join("src"))?;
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
