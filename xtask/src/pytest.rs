//! A directory of Python code and tests, and its virtual environment.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::step::{program_path, read_output, run_command};
use crate::{Outcome, pins, scratch};

/// Older versions have no constraints for builds.
const PIP: &str = "pip>=25.3";
/// The tests import few of the installed modules.
pub(crate) const PIP_INSTALL: [&str; 4] = ["pip", "install", "--quiet", "--no-compile"];

pub(crate) struct Pytest {
    pub(crate) directory: PathBuf,
    pub(crate) environment: PathBuf,
}

impl Pytest {
    /// Gives a directory its own environment of the system's Python, which needs [`crate::tools::Tool::PythonVenv`].
    pub(crate) fn install(root: &Path, directory: &str) -> Result<Self, String> {
        let environment = program_path(directory.trim_start_matches("testing/"), "python");
        let suite = Pytest { directory: root.join(directory), environment };
        suite.create_environment(Path::new("python3"))?;
        run_command(suite.module(&[&PIP_INSTALL[..], &["--group", "dev"]].concat()))?;
        suite.check_pins()?;
        Ok(suite)
    }

    pub(crate) fn create_environment(&self, python: &Path) -> Outcome {
        let mut create = Command::new(python);
        create.args(["-m", "venv", "--clear"]).arg(&self.environment);
        run_command(create)?;
        run_command(self.module(&[&PIP_INSTALL[..], &[PIP]].concat()))
    }

    /// Fails if a package is installed whose version is not pinned.
    pub(crate) fn check_pins(&self) -> Outcome {
        let frozen = read_output(self.module(&["pip", "freeze", "--exclude-editable"]))?;
        let unpinned = pins::unpinned(&frozen, pins::TEXT).join(", ");
        if unpinned.is_empty() || self.has_own_pins() {
            return Ok(());
        }
        Err(format!("{} lacks {unpinned}: run .ci/pin", pins::FILE))
    }

    pub(crate) fn check_types(&self) -> Outcome {
        run_command(self.module(&["mypy"]))
    }

    /// Runs the tests at a path in the directory. Stays in the working directory, because options can have relative paths.
    pub(crate) fn test(&self, path: &str, options: &[&str]) -> Outcome {
        let mut pytest = self.module(&["pytest"]);
        pytest.arg(self.directory.join(path)).args(options).current_dir(".");
        run_tests(pytest)
    }

    pub(crate) fn interpreter(&self) -> PathBuf {
        self.environment.join("bin/python")
    }

    /// A command that runs a module in the directory.
    pub(crate) fn module(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.interpreter());
        command.arg("-m").args(arguments).current_dir(&self.directory);
        // Many images set this. Each program that a test starts would then compile its imports again.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        if !self.has_own_pins() {
            pins::apply(&mut command);
        }
        command
    }

    /// OpenStack's programs need other versions, which their `pyproject.toml` lists.
    fn has_own_pins(&self) -> bool {
        self.directory.ends_with("testing/openstack")
    }
}

/// Runs tests with the debug program, and with their temporary files in memory if there is enough.
pub(crate) fn run_tests(mut tests: Command) -> Outcome {
    tests.env("TENURE_BIN", program_path("debug", "tenure"));
    let scratch = scratch::create_in_memory()?;
    tests.envs(scratch.as_ref().map(|scratch| ("TMPDIR", scratch.path())));
    run_command(tests)
}
