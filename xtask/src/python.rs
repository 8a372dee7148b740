//! Checks the Python package in its own virtual environment.

use std::path::Path;
use std::process::{Command, Stdio};

use tenure_test_databases::install;

use crate::Outcome;
use crate::step::{program_path, run_command};

/// Older versions do not install dependency groups.
pub(crate) const PIP: &str = "pip>=25.1";

/// Checks format, linter, types and tests. The tests start `tenure` from the debug profile, which must have been built.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    let program = program_path("debug", "tenure");
    let environment = program.with_file_name("python");
    create_environment(&environment)?;
    let package = root.join("python");
    let run = |arguments: &[&str]| {
        let mut command = Command::new(environment.join("bin/python"));
        command.arg("-m").args(arguments).current_dir(&package).env("TENURE_BIN", &program);
        run_command(command)
    };
    run(&["pip", "install", "--quiet", "--upgrade", PIP])?;
    run(&["pip", "install", "--quiet", "--group", "dev", "--editable", "."])?;
    run(&["ruff", "format", "--check", "."])?;
    run(&["ruff", "check", "."])?;
    run(&["mypy"])?;
    run(&["pytest"])
}

/// Creates a virtual environment. Installs the module for it if necessary, because Debian has that in a separate package.
pub(crate) fn create_environment(environment: &Path) -> Outcome {
    let mut import = Command::new("python3");
    import.args(["-c", "import ensurepip, venv"]).stderr(Stdio::null());
    if !import.status().is_ok_and(|status| status.success()) {
        install(&["python3-venv"]).map_err(|error| error.to_string())?;
    }
    let mut create = Command::new("python3");
    create.args(["-m", "venv"]).arg(environment);
    run_command(create)
}
