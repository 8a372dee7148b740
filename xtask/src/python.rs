//! Checks the Python package with the newest Python that it supports, or also with the oldest.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tenure_test_databases::missing;

use crate::pytest::{PIP_INSTALL, Pytest, run_tests};
use crate::step::{command_line, program_path, run_command};
use crate::tools::{self, Tool};
use crate::{Outcome, once, pins, rust_tests};

/// For the tests of row locks, and as the broker of Celery.
pub(crate) const TOOLS: &[Tool] = &[
    Tool::Database("postgres"),
    Tool::Database("mysql"),
    Tool::Database("redis"),
    Tool::Library("libfaketime"),
];

const PROJECT: &str = include_str!("../../python/pyproject.toml");
/// The first and the last version in the classifiers of `python/pyproject.toml`, as conda-forge installs them.
const VERSIONS: [&str; 2] = ["3.10.22", "3.14.8"];

/// It expects the tests of tooz 9, which needs Python 3.11.
const NEWEST_ONLY: &str = "tests/test_tooz.py::test_own_tests_of_tooz_pass";
/// Most tests wait for much of their time.
const PYTEST: [&str; 3] = ["pytest", "--numprocesses=4", "--dist=loadgroup"];

/// Fails unless the interpreter can create virtual environments and has the headers with which pip compiles uWSGI.
const COMPLETENESS_CHECK: &str =
    "import ensurepip, os, sysconfig, venv; os.stat(sysconfig.get_path('include') + '/Python.h')";

/// uWSGI with only the plugins that the tests use, and not optimised, which compiles in a fraction of the time.
const UWSGI_BUILD: [(&str, &str); 3] =
    [("UWSGI_PROFILE", "minimal"), ("UWSGI_EMBED_PLUGINS", "python"), ("CFLAGS", "-O0")];

/// Checks types and tests with the newest Python. With `--all`, the tests have their full size,
/// and also run with the oldest.
///
/// # Errors
/// If an interpreter is missing, with what to install. If a command fails, with its command line.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    if !matches!(arguments, [] | ["--all"]) {
        return Err("usage: cargo xtask python [--all]".to_owned());
    }
    let test = |package: &Pytest, options: &[&str]| {
        run_tests(package.module(&[&PYTEST, options].concat()))
    };
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    suite(root, "testing/harness")?.check_types()?;
    let newest = suite(root, "python")?;
    newest.check_types()?;
    if arguments.is_empty() {
        return test(&newest, &[]);
    }
    test(&newest, &["--full-size"])?;
    test(&install(root, VERSIONS[0])?, &["--full-size", "--deselect", NEWEST_ONLY])
}

/// A directory of the repository in the shared environment, which has the newest Python and all that the package's tests need.
pub(crate) fn suite(root: &Path, directory: &str) -> Result<Pytest, String> {
    Ok(Pytest { directory: root.join(directory), ..install(root, VERSIONS[1])? })
}

fn install(root: &Path, version: &str) -> Result<Pytest, String> {
    let environment = program_path("python", without_patch(version));
    let package = Pytest { directory: root.join("python"), environment };
    let inputs = format!("{} {version} {PROJECT} {}", root.display(), pins::TEXT);
    once::make(&package.environment, &inputs, |_| {
        package.create_environment(&find_interpreter(version)?)?;
        let mut install = package.module(&PIP_INSTALL);
        // A build of uWSGI from the cache can refer to the interpreter of another checkout.
        install.args(["--no-cache-dir", "--group", "dev", "--editable", "."]).envs(UWSGI_BUILD);
        run_command(install)?;
        package.check_pins()
    })?;
    Ok(package)
}

/// The interpreter from the search path, or else one that micromamba installs in the target directory.
fn find_interpreter(version: &str) -> Result<PathBuf, String> {
    let name = format!("python{}", without_patch(version));
    let prefix = program_path("interpreters", &name);
    let installed = prefix.join("bin").join(&name);
    // That the file exists is not enough: pyenv has one for each version, which fails unless the version is selected.
    let mut candidates = [PathBuf::from(&name), installed.clone()].into_iter();
    if let Some(found) = candidates.find(|python| can_run(python, COMPLETENESS_CHECK)) {
        return Ok(found);
    }
    if missing("micromamba") {
        return Err(format!(
            "the tests need `{name}`: put it on PATH, with its module venv and its headers (Debian: \
             {name}-venv and {name}-dev), or install micromamba, which gets it from conda-forge"
        ));
    }
    let create = tools::conda_create(&prefix, &format!("python={version}"));
    println!("{}", command_line(&create));
    run_command(create)?;
    Ok(installed)
}

fn without_patch(version: &str) -> &str {
    version.rsplit_once('.').expect("it has three numbers").0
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
        let classifiers = PROJECT.split("\"Programming Language :: Python :: ").skip(1);
        let declared: Vec<&str> = classifiers.filter_map(|rest| rest.split('"').next()).collect();
        assert_eq!([declared[0], declared[declared.len() - 1]], VERSIONS.map(without_patch));
        assert!(PROJECT.contains(&format!("requires-python = \">={}\"", declared[0])));
    }
}
