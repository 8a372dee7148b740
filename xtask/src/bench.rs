//! Builds and runs the benchmarks.

use std::path::Path;
use std::process::Command;

use tenure_test_databases::{Database, Running};

use crate::step::{cargo, program_path, run_command};
use crate::tools::{GO, JDK, LIBSECCOMP, MAVEN, NODE, NPM, PYTHON, Tool};
use crate::{Outcome, rust_tests, scratch, servers, tools};

/// The figures are those of the program that users install.
const PROFILE: &str = "release";
/// The one program of all benchmarks, and its package.
const BENCHMARK: &str = "tenure-versus";
/// Servers that the benchmark starts itself.
const PEERS: [&str; 2] = ["etcd", "redis"];
/// Databases of the manual's figures, and of `--costs`.
const DATABASES: &[&str] = &["etcd", "postgres", "redis", "mysql"];
const CLIENT_TOOLS: &[Tool] = &[GO, JDK, MAVEN, NODE, NPM, PYTHON, Tool::PythonVenv];

/// Installs what is missing, builds the release, starts the databases, and runs the benchmark with the arguments.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let mode = arguments.iter().copied().find(|argument| *argument != "--quick");
    let (databases, tools): (&[&str], &[Tool]) = match mode {
        None | Some("--write") => (DATABASES, &[]),
        Some("--clients") => {
            servers::install_named(&["mysql", "postgres"])?;
            (&[], CLIENT_TOOLS)
        }
        Some("--cycles") if arguments.contains(&"--two-keys") => {
            servers::install_named(&["postgres"])?;
            (&[], &[])
        }
        Some("--cycles") => (&[], &[]),
        Some("--costs") => return measure_costs(root, arguments),
        Some("--counts") => {
            count_allocations(root)?;
            (&[], &[Tool::Program("perf", "linux-perf")])
        }
        Some("--idle" | "--names") => (&["postgres"], &[]),
        Some(other) => return Err(format!("unknown benchmark `{other}`")),
    };
    tools::provide(tools)?;
    servers::install_named(if databases.is_empty() { &PEERS } else { databases })?;
    build(root)?;
    let running = databases.iter().map(|name| start(name)).collect::<Result<Vec<_>, _>>()?;
    // Linux would write the files of the build and the databases half a minute later, and stall a measured sync.
    run_command(Command::new("sync"))?;
    let mut benchmark = Command::new(program_path(PROFILE, BENCHMARK));
    benchmark.arg(program_path(PROFILE, "tenure")).args(running.iter().map(|server| &server.url));
    benchmark.args(arguments).current_dir(root);
    run_command(benchmark)
}

/// This benchmark starts its databases itself. Its `--check` only counts, so the build of the tests is enough.
fn measure_costs(root: &Path, arguments: &[&str]) -> Outcome {
    servers::install_named(DATABASES)?;
    let is_check = arguments.contains(&"--check");
    if is_check {
        rust_tests::build_program(root)?;
    } else {
        build(root)?;
    }
    let profile = if is_check { "debug" } else { PROFILE };
    let mut benchmark = Command::new(program_path(profile, BENCHMARK));
    benchmark.arg(program_path(profile, "tenure")).arg("--costs");
    benchmark.args(arguments.iter().filter(|it| **it != "--costs")).current_dir(root);
    let scratch = if is_check { scratch::create_in_memory()? } else { None };
    benchmark.envs(scratch.as_ref().map(|it| ("TMPDIR", it.path())));
    run_command(benchmark)
}

fn build(root: &Path) -> Outcome {
    tools::provide(&[LIBSECCOMP])?;
    // Both profiles use one directory, and share all crates that have the same level in them.
    [(PROFILE, "tenure"), ("bench", BENCHMARK)].into_iter().try_for_each(|(profile, program)| {
        let mut build = cargo(root, &["build", "--locked", "--profile", profile]);
        build.args(["-p", "tenure-cli", "-p", BENCHMARK, "--bin", program]);
        run_command(build)
    })
}

/// Runs the test that counts them, from the build that all tests share.
fn count_allocations(root: &Path) -> Outcome {
    let mut programs = rust_tests::build(root)?.into_iter();
    let tests = programs.find(|it| it.package == BENCHMARK && !it.is_integration_test());
    let mut test = tests.ok_or("cargo built no tests of the benchmarks")?.job().command;
    test.args(["allocations::", "--nocapture"]);
    run_command(test)
}

fn start(name: &str) -> Result<Running, String> {
    let database = Database::named(name).ok_or(format!("unknown database `{name}`"))?;
    database.start().map_err(|error| error.to_string())
}
