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
        let suite = Pytest {
            directory: root.join("testing").join(name),
            environment: program_path(name, "python"),
        };
        python::create_environment(&suite.environment)?;
        suite.run_tool(&["pip", "install", "--quiet", "--upgrade", python::PIP])?;
        suite.run_tool(&["pip", "install", "--quiet", "--group", "dev"])?;
        Ok(suite)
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
        pytest.env("TENURE_BIN", program_path("debug", "tenure"));
        let scratch = scratch::create_in_memory()?;
        if let Some(scratch) = &scratch {
            pytest.env("TMPDIR", scratch.path());
        }
        run_command(pytest)
    }

    fn run_tool(&self, arguments: &[&str]) -> Outcome {
        let mut command = self.module(arguments);
        command.current_dir(&self.directory);
        run_command(command)
    }

    fn module(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.environment.join("bin/python"));
        command.arg("-m").args(arguments);
        command
    }
}
