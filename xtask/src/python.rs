//! Checks the Python package with the newest Python that it supports, or also with the oldest.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

use tenure_test_databases::missing;

use crate::step::{command_line, program_path, run_command};
use crate::tools::{self, Tool};
use crate::{Outcome, rust_tests};

/// For the tests of row locks, and as the broker of Celery.
pub(crate) const TOOLS: &[Tool] =
    &[Tool::Database("postgres"), Tool::Database("mysql"), Tool::Database("redis")];

/// Older versions do not install dependency groups.
pub(crate) const PIP: &str = "pip>=25.1";

/// The first and the last version in the classifiers of `python/pyproject.toml`.
const VERSIONS: [&str; 2] = ["3.10", "3.14"];

/// Tests that run only with the newest Python, each with the reason.
const NEWEST_ONLY: [(&str, &str); 1] = [(
    "tests/test_tooz.py::test_own_tests_of_tooz_pass",
    "it expects the tests of tooz 9, which needs Python 3.11",
)];

/// Fails unless the interpreter can create virtual environments and has the headers with which pip compiles uWSGI.
const COMPLETENESS_CHECK: &str =
    "import ensurepip, os, sysconfig, venv; os.stat(sysconfig.get_path('include') + '/Python.h')";

/// uWSGI with only the plugins that the tests use, and not optimised, which compiles in a fraction of the time.
const UWSGI_BUILD: [(&str, &str); 3] =
    [("UWSGI_PROFILE", "minimal"), ("UWSGI_EMBED_PLUGINS", "python"), ("CFLAGS", "-O0")];

/// Checks format, linter, types and tests with the newest Python. With `--all`, the tests have their full size,
/// and also run with the oldest.
///
/// # Errors
/// If an interpreter is missing, with what to install. If a command fails, with its command line.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let (versions, options): (&[&str], &[&str]) = match arguments {
        [] => (&VERSIONS[1..], &[]),
        ["--all"] => (&VERSIONS, &["--full-size"]),
        _ => return Err("usage: cargo xtask python [--all]".to_owned()),
    };
    let environments = versions.iter().map(|version| Environment::create(root, version));
    let environments = environments.collect::<Result<Vec<_>, _>>()?;
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    run_concurrently(&environments, Environment::install)?;
    let newest = environments.last().expect("there is at least one version");
    run_command(newest.module(&["ruff", "format", "--check", "."]))?;
    run_command(newest.module(&["ruff", "check", "."]))?;
    run_command(newest.module(&["mypy"]))?;
    run_concurrently(&environments, |environment| environment.test(options))
}

/// Installs the package for the newest Python, and returns the command that runs pytest with it.
pub(crate) fn prepare_pytest(root: &Path) -> Result<Command, String> {
    let environment = Environment::create(root, VERSIONS[1])?;
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    environment.install()?;
    let mut pytest = environment.module(&["pytest"]);
    pytest.env("TENURE_BIN", program_path("debug", "tenure"));
    Ok(pytest)
}

/// Creates a virtual environment of the system's Python, which needs [`Tool::PythonVenv`].
pub(crate) fn create_environment(environment: &Path) -> Outcome {
    create_environment_of(Path::new("python3"), environment)
}

/// A virtual environment for the package.
struct Environment {
    version: &'static str,
    directory: PathBuf,
    package: PathBuf,
}

impl Environment {
    fn create(root: &Path, version: &'static str) -> Result<Self, String> {
        let directory = program_path("debug", &format!("python{version}"));
        create_environment_of(&find_interpreter(version)?, &directory)?;
        Ok(Self { version, directory, package: root.join("python") })
    }

    fn install(&self) -> Outcome {
        run_command(self.module(&["pip", "install", "--quiet", PIP]))?;
        // A build of uWSGI from the cache can refer to the interpreter of another checkout.
        let mut install = self.module(&["pip", "install", "--quiet", "--no-cache-dir"]);
        // The tests import few of the installed modules.
        install.args(["--no-compile", "--group", "dev", "--editable", "."]).envs(UWSGI_BUILD);
        run_command(install)
    }

    /// Prints the output at the end, so that it does not mix with that of the other version.
    fn test(&self, options: &[&str]) -> Outcome {
        let path = self.directory.join("pytest.log");
        let describe = |error| format!("{}: {error}", path.display());
        println!("testing with Python {}, output in {}", self.version, path.display());
        let log = File::create(&path).map_err(describe)?;
        let mut pytest = self.module(&["pytest"]);
        pytest.args(options);
        if self.version == VERSIONS[0] {
            for (test, reason) in NEWEST_ONLY {
                println!("not with Python {}: {test}: {reason}", self.version);
                pytest.args(["--deselect", test]);
            }
        }
        pytest.env("TENURE_BIN", program_path("debug", "tenure"));
        pytest.stdout(log.try_clone().map_err(describe)?).stderr(log);
        let outcome = run_command(pytest);
        print!("{}", String::from_utf8_lossy(&fs::read(&path).map_err(describe)?));
        outcome
    }

    /// A command that runs a module in the directory of the package.
    fn module(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.directory.join(format!("bin/python{}", self.version)));
        command.arg("-m").args(arguments).current_dir(&self.package);
        // Many images set this. Each program that a test starts would then compile its imports again.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        command
    }
}

/// Waits for all, and reports each failure.
fn run_concurrently(
    environments: &[Environment],
    work: impl Fn(&Environment) -> Outcome + Copy + Send,
) -> Outcome {
    let failures: Vec<String> = thread::scope(|scope| {
        let threads: Vec<_> =
            environments.iter().map(|environment| scope.spawn(move || work(environment))).collect();
        let outcomes = threads.into_iter().map(|thread| thread.join().expect("it does not panic"));
        outcomes.filter_map(Result::err).collect()
    });
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

/// The interpreter from the search path, or else one that micromamba installs in the target directory.
fn find_interpreter(version: &str) -> Result<PathBuf, String> {
    let name = format!("python{version}");
    let prefix = program_path("interpreters", &name);
    let installed = prefix.join("bin").join(&name);
    // That the file exists is not enough: pyenv has one for each version, which fails unless the version is selected.
    let mut candidates = [PathBuf::from(&name), installed.clone()].into_iter();
    if let Some(found) = candidates.find(|python| can_run(python, COMPLETENESS_CHECK)) {
        return Ok(found);
    }
    if missing("micromamba") {
        return Err(format!(
            "the tests need Python {version}: put `{name}` on PATH, with its module venv and its headers (Debian: \
             {name}-venv and {name}-dev), or install micromamba, which gets it from conda-forge"
        ));
    }
    let create = tools::conda_create(&prefix, &format!("python={version}"));
    println!("{}", command_line(&create));
    run_command(create)?;
    Ok(installed)
}

fn create_environment_of(python: &Path, environment: &Path) -> Outcome {
    let mut create = Command::new(python);
    create.args(["-m", "venv"]).arg(environment);
    run_command(create)
}

fn can_run(python: &Path, code: &str) -> bool {
    let mut command = Command::new(python);
    command.args(["-c", code]).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tested_versions_are_the_limits_that_the_package_declares() {
        let project = include_str!("../../python/pyproject.toml");
        let classifiers = project.split("\"Programming Language :: Python :: ").skip(1);
        let declared: Vec<&str> = classifiers.filter_map(|rest| rest.split('"').next()).collect();
        assert_eq!([declared[0], declared[declared.len() - 1]], VERSIONS);
        assert!(project.contains(&format!("requires-python = \">={}\"", VERSIONS[0])));
    }
}
