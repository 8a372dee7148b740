//! Checks of the source that run no test. Clippy is part of the build of the tests.

use std::path::Path;

use tenure_test_databases::DATABASES;

use crate::step::{cargo, read_output, run_command, shell};
use crate::tools::{self, GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, Tool};
use crate::{Outcome, dashboard, deny, features, python};

/// Features with which the library and the guards must build alone. Each build has one feature of either, because they share
/// most dependencies. SQLite represents all databases.
const LIBRARY_FEATURES: [&str; 3] = ["log,file", "remote,http", "sqlite"];

/// Drivers whose databases cannot be installed.
const DRIVERS_WITH_STAND_INS: [&str; 2] = ["ramcloud", "rethinkdb"];

/// Features for tests, which the released program must not have.
const TEST_FEATURES: [&str; 4] = ["simulated", "simulation", "injected-bugs", "short-timers"];

pub(crate) const TOOLS: &[Tool] = &[GO, JDK, MAVEN, MICROMAMBA, NODE, NPM];
const PARTS: [&str; 6] = ["rust", "python", "go", "typescript", "java", "dashboard"];

/// Since Go 1.26, it fails if there is a difference.
const GOFMT: &str = "gofmt -d clients/go testing/linearizability";
const BIOME: &str = "npm ci --ignore-scripts --no-audit --no-fund && node_modules/.bin/biome ci --error-on-warnings";
const SPOTLESS: &str = "mvn --batch-mode --no-transfer-progress -Plint spotless:check";

/// Checks the format of these parts or of all, and runs the linters that need no build.
pub(crate) fn run(root: &Path, parts: &[&str]) -> Outcome {
    let run_script = |directory, script| {
        tools::provide(TOOLS)?;
        run_command(shell(&root.join(directory), script))
    };
    let parts = if parts.is_empty() { &PARTS } else { parts };
    parts.iter().try_for_each(|part| match *part {
        "rust" => check_rust(root),
        "python" => check_python(root),
        "go" => run_script(".", GOFMT),
        "typescript" => run_script("clients/typescript", BIOME),
        "java" => run_script("clients/java", SPOTLESS),
        "dashboard" => run_script(dashboard::DIRECTORY, BIOME),
        _ => Err(format!("usage: cargo xtask lint [{}]...", PARTS.join("|"))),
    })
}

fn check_rust(root: &Path) -> Outcome {
    install_components(root)?;
    run_command(cargo(root, &["fmt", "--all", "--check"]))?;
    run_command(cargo(root, &["fmt", "--check", features::MANIFEST]))?;
    deny::check_licenses_and_sources(root)?;
    check_no_test_features(root)
}

fn check_python(root: &Path) -> Outcome {
    let all = python::suite(root, ".")?;
    run_command(all.module(&["ruff", "format", "--check", "packaging", "python", "testing"]))?;
    run_command(all.module(&["ruff", "check", "packaging", "python", "testing"]))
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
    let features = read_output(cargo(root, &["tree", "--locked", "--edges", "features,no-dev"]))?;
    if !features.contains("tenure-log feature") {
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
    if ["fmt", "clippy"].iter().all(|name| read_output(cargo(root, &[name, "--version"])).is_ok()) {
        return Ok(());
    }
    run_command(shell(root, "rustup component add rustfmt clippy"))
        .map_err(|error| format!("install rustfmt and clippy for this toolchain: {error}"))
}
