//! Checks the dashboard in a real browser.

use std::path::Path;
use std::process::Command;

use tenure_test_databases::install;

use crate::Outcome;
use crate::step::{cargo, program_path, run_command};

const DIRECTORY: &str = "crates/server/dashboard";
/// Programs that the checks need, each with its Debian packages.
const PROGRAMS: [(&str, &[&str]); 2] =
    [("npm", &["nodejs", "npm"]), ("chromium", &["chromium", "fonts-liberation"])];

/// Builds the program, because it contains the page. Then runs the checks, or takes screenshots.
///
/// # Errors
/// If an argument is unknown or a command fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let script = match arguments {
        [] => "check",
        ["--screenshots"] => "screenshots",
        _ => return Err("usage: cargo xtask dashboard [--screenshots]".to_owned()),
    };
    // With the features of the tests, so that no dependency is built twice.
    run_command(cargo(root, &["test", "--locked", "--workspace", "--no-run"]))?;
    run_script(root, script)
}

/// Checks format, linter, types and tests. The tests start `tenure` from the debug profile, which must have been built.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    run_script(root, "check")
}

/// Runs a script of `package.json`, after installing what it needs.
fn run_script(root: &Path, script: &str) -> Outcome {
    for (program, packages) in PROGRAMS {
        if Command::new(program).arg("--version").output().is_err() {
            install(packages).map_err(|error| error.to_string())?;
        }
    }
    let npm = |arguments: &[&str]| {
        let mut command = Command::new("npm");
        command.args(arguments).current_dir(root.join(DIRECTORY));
        command.env("TENURE_BIN", program_path("debug", "tenure"));
        run_command(command)
    };
    npm(&["ci", "--ignore-scripts", "--no-audit", "--no-fund"])?;
    npm(&["run", script])
}
