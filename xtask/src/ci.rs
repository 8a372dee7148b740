//! The checks that every change must pass, and parts of them.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use tenure_test_databases::{DATABASES, install_tools};

use crate::step::{Steps, cargo, run_command};
use crate::suite::TestProgram;
use crate::{
    Outcome, clients, conformance, dashboard, newest, packages, python, redis_port, servers, suite,
    tidy,
};

/// Features with which the library and the guards must build alone. Each build has one feature of either, because they share
/// most dependencies. SQLite represents all databases.
const LIBRARY_FEATURES: [&str; 3] = ["log,file", "remote,http", "sqlite"];

/// Drivers whose databases cannot be installed.
const DRIVERS_WITH_STAND_INS: [&str; 2] = ["ramcloud", "rethinkdb"];

/// Features for the simulation, which the released program must not have.
const TEST_FEATURES: [&str; 3] = ["simulated", "simulation", "injected-bugs"];

/// Runs all checks, the quick ones first. Those that only compute use the time in which the tests wait.
pub(crate) fn run(root: &Path) -> Outcome {
    let mut steps = Steps::new();
    steps.run("rustfmt and clippy", || install_components(root))?;
    steps.run("install databases", install_databases)?;
    steps.run("format", || run_command(cargo(root, &["fmt", "--all", "--check"])))?;
    steps.run("tidy", || tidy::run(root))?;
    steps.run("no test features in the program", || check_no_test_features(root))?;
    let mut programs = Vec::new();
    steps.run("build", || suite::build(root).map(|built| programs = built))?;
    // Before the background begins, because cargo builds one thing at a time.
    steps.run("examples", || {
        run_command(cargo(root, &["test", "--locked", "--workspace", "--doc"]))
    })?;
    let (simulation, others): (Vec<_>, Vec<_>) =
        programs.into_iter().partition(TestProgram::is_simulation);
    let has_failed = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let background = scope
            .spawn(|| suite::run_in_background(compiling_checks(root), &simulation, &has_failed));
        run_tests(root, &mut steps, &others)
            .inspect_err(|_| has_failed.store(true, Ordering::Relaxed))?;
        steps.run("rest of clippy, documentation and simulation", || {
            background.join().expect("the thread returns failures and does not panic")
        })
    })?;
    println!("{}\n\nall checks passed", steps.summary());
    Ok(())
}

/// The steps that mostly wait.
fn run_tests(root: &Path, steps: &mut Steps, programs: &[TestProgram]) -> Outcome {
    steps.run("Rust tests", || suite::run(programs))?;
    steps.run("clients for Go, TypeScript and Java", || clients::check(root))?;
    steps.run("conformance of clients", || conformance::check(root))?;
    steps.run("Redis port", || redis_port::check(root))?;
    // Debian has no MySQL, and its NATS is too old for replicas.
    steps.run("newest MySQL and NATS", || newest::check(&["mysql", "nats"]).map(drop))?;
    steps.run("Python package", || python::check(root))?;
    steps.run("dashboard", || dashboard::check(root))?;
    steps.run("packages", || packages::check(root))
}

fn compiling_checks(root: &Path) -> Vec<Command> {
    let clippy = [
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        "--all-features",
        "--",
        "-D",
        "warnings",
    ];
    // With the same features as clippy, whose metadata of the dependencies is reused.
    let mut documentation =
        cargo(root, &["doc", "--locked", "--workspace", "--no-deps", "--all-features"]);
    documentation.env("RUSTDOCFLAGS", "-D warnings");
    // The features of `cargo xtask demo`.
    let without_databases =
        ["check", "--locked", "--package", "tenure-cli", "--no-default-features"];
    vec![cargo(root, &clippy), documentation, cargo(root, &without_databases)]
}

/// Installs the databases and the other programs that the Rust tests start.
pub(crate) fn install_databases() -> Outcome {
    install_tools().map_err(|error| error.to_string())?;
    servers::install_named(&[])
}

/// Checks that `cargo build --release` enables no feature that is for tests only.
fn check_no_test_features(root: &Path) -> Outcome {
    let mut tree = cargo(root, &["tree", "--locked", "--edges", "features"]);
    let output = tree.stderr(Stdio::inherit()).output().map_err(|error| error.to_string())?;
    let features = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || !features.contains("tenure-log feature") {
        return Err("`cargo tree` does not show the features of the log".to_owned());
    }
    let is_enabled = |name: &str| features.contains(&format!("feature \"{name}\""));
    match TEST_FEATURES.into_iter().find(|name| is_enabled(name)) {
        Some(name) => Err(format!("the program has the feature `{name}`, which is for tests only")),
        None => Ok(()),
    }
}

/// Checks that each backend builds without the others. Not part of `ci`: it builds the dependencies for each backend
/// again, and few changes touch a feature.
pub(crate) fn check_backends_alone(root: &Path) -> Outcome {
    LIBRARY_FEATURES.iter().try_for_each(|features| check_alone(root, "tenure", features))?;
    let mut drivers = DATABASES.iter().map(|database| database.name).chain(DRIVERS_WITH_STAND_INS);
    drivers.try_for_each(|driver| check_alone(root, "tenure-store", driver))
}

/// Checks that a package and the guards build with only these features. Cargo enables each feature in the packages that
/// have it.
fn check_alone(root: &Path, package: &str, features: &str) -> Outcome {
    let check = ["check", "--locked", "--package", package, "--package", "tenure-guard"];
    let only = ["--no-default-features", "--features", features];
    run_command(cargo(root, &[check.as_slice(), &only].concat()))
}

/// Runs the unit tests, which start no server.
pub(crate) fn run_unit_tests(root: &Path) -> Outcome {
    run_command(cargo(root, &["test", "--workspace", "--lib", "--bins"]))
}

/// Installs rustfmt and clippy if they are missing, as in a minimal toolchain.
fn install_components(root: &Path) -> Outcome {
    let missing: Vec<&str> = [("fmt", "rustfmt"), ("clippy", "clippy")]
        .into_iter()
        .filter(|(subcommand, _)| !succeeds(cargo(root, &[subcommand, "--version"])))
        .map(|(_, component)| component)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let mut rustup = Command::new("rustup");
    rustup.args(["component", "add"]).args(&missing).current_dir(root);
    run_command(rustup)
        .map_err(|error| format!("install {} for this toolchain: {error}", missing.join(" and ")))
}

/// Runs a command without showing its output.
fn succeeds(mut command: Command) -> bool {
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}
