//! A directory of tests in Python that use the debug program, with a virtual environment of its own.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::step::{program_path, run_command};
use crate::{Outcome, python, scratch};

pub(crate) struct Pytest {
    directory: PathBuf,
    environment: PathBuf,
}

impl Pytest {
    /// Installs the tools of the directory `testing/NAME`.
    ///
    /// # Errors
    /// If a command fails, with its command line.
    pub(crate) fn install(root: &Path, name: &str) -> Result<Self, String> {
        let suite = Pytest::installed(root, name);
        python::create_environment(&suite.environment)?;
        suite.run_tool(&["pip", "install", "--quiet", "--upgrade", python::PIP])?;
        suite.run_tool(&["pip", "install", "--quiet", "--group", "dev"])?;
        Ok(suite)
    }

    /// The directory `testing/NAME`, whose tools have been installed.
    pub(crate) fn installed(root: &Path, name: &str) -> Self {
        let directory = root.join("testing").join(name);
        Pytest { directory, environment: program_path(name, "python") }
    }

    /// Checks format, linter and types.
    pub(crate) fn lint(&self) -> Outcome {
        self.run_tool(&["ruff", "format", "--check", "."])?;
        self.run_tool(&["ruff", "check", "."])?;
        self.run_tool(&["mypy"])
    }

    /// Runs the tests at a path in the directory. Stays in the working directory, because options can have relative paths.
    pub(crate) fn test(&self, path: &str, options: &[&str]) -> Outcome {
        let mut pytest = self.module(&["pytest"]);
        pytest.arg(self.directory.join(path)).args(options);
        run_tests(pytest)
    }

    fn run_tool(&self, arguments: &[&str]) -> Outcome {
        let mut command = self.module(arguments);
        command.current_dir(&self.directory);
        run_command(command)
    }

    /// A command that runs a module with its Python.
    pub(crate) fn module(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.environment.join("bin/python"));
        command.arg("-m").args(arguments);
        command
    }
}

/// Runs tests with the debug program, and with their temporary files in memory if there is enough.
pub(crate) fn run_tests(mut tests: Command) -> Outcome {
    tests.env("TENURE_BIN", program_path("debug", "tenure"));
    let scratch = scratch::create_in_memory()?;
    tests.envs(scratch.as_ref().map(|scratch| ("TMPDIR", scratch.path())));
    run_command(tests)
}
