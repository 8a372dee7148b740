//! Checks of the Rust source that run no test.

use std::path::Path;
use std::process::{Command, Stdio};

use tenure_test_databases::DATABASES;

use crate::step::{cargo, run_command};
use crate::{Outcome, deny};

/// Features with which the library and the guards must build alone. Each build has one feature of either, because they share
/// most dependencies. SQLite represents all databases.
const LIBRARY_FEATURES: [&str; 3] = ["log,file", "remote,http", "sqlite"];

/// Drivers whose databases cannot be installed.
const DRIVERS_WITH_STAND_INS: [&str; 2] = ["ramcloud", "rethinkdb"];

/// Features for tests, which the released program must not have.
const TEST_FEATURES: [&str; 4] = ["simulated", "simulation", "injected-bugs", "short-timers"];

/// Format, licenses, features and clippy.
pub(crate) fn check(root: &Path) -> Outcome {
    install_components(root)?;
    run_command(cargo(root, &["fmt", "--all", "--check"]))?;
    deny::check_licenses_and_sources(root)?;
    check_no_test_features(root)?;
    let mut clippy = cargo(root, &["clippy", "--locked", "--workspace", "--all-targets"]);
    clippy.args(["--all-features", "--", "-D", "warnings"]);
    run_command(clippy)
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

/// Checks that `cargo build --release` enables no feature that is for tests only.
fn check_no_test_features(root: &Path) -> Outcome {
    let mut tree = cargo(root, &["tree", "--locked", "--edges", "features,no-dev"]);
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

/// Installs rustfmt and clippy if they are missing, as in a minimal toolchain.
pub(crate) fn install_components(root: &Path) -> Outcome {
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
