//! Makes the files of a release, and installs each outside the checkout. It publishes nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::pytest::Pytest;
use crate::step::{at, git, program_path, read_output, remove_directory, run_command};
use crate::tidy::Tree;
use crate::tools::{self, GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, Tool, conda_program, version_in};
use crate::{Outcome, deny, packages, version};

const TOOLS: &[Tool] = &[GO, JDK, MAVEN, MICROMAMBA, NODE, NPM];
/// The tests in `packaging` that install the packages of the program.
const PROGRAM_TESTS: &[&str] =
    &["tests/test_deb.py", "tests/test_tarball.py", "tests/test_wheel.py", "tests/test_image.py"];

/// Makes a release with the given program, or with the static one, which it builds.
///
/// # Errors
/// If versions differ or a step fails. The directory of the release exists only after all steps have passed.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let version = common_version(root)?;
    let given = match arguments {
        [] => check_committed(root).map(|()| None)?,
        [program] if !program.starts_with('-') => Some(checked_program(program, &version)?),
        _ => return Err("usage: cargo xtask release [PROGRAM]".to_owned()),
    };
    let finished = program_path("packaging", &format!("tenure-{version}"));
    let unfinished = program_path("packaging", "unfinished");
    remove_directory(&finished)?;
    tools::provide(&[TOOLS, packages::TOOLS].concat())?;
    deny::check_all(root)?;
    let program = given.map_or_else(|| build_static(root), Ok)?;
    make_and_install(root, &program, &unfinished)?;
    fs::rename(&unfinished, &finished).map_err(at(&finished))?;
    println!("\n{} has the release of {}", finished.display(), describe(&program)?);
    Ok(())
}

fn common_version(root: &Path) -> Result<String, String> {
    let tree = Tree::read(root)?;
    let findings = version::wrong_copies(&tree);
    let version = version::current(&tree).filter(|_| findings.is_empty());
    version.map(str::to_owned).ok_or_else(|| findings.join("\n"))
}

/// The program names its commit, which must be its whole source.
fn check_committed(root: &Path) -> Outcome {
    match git(root, &["status", "--porcelain"])?.trim_end() {
        "" => Ok(()),
        changes => Err(format!("commit or remove these changes before a release:\n{changes}")),
    }
}

fn checked_program(path: &str, version: &str) -> Result<PathBuf, String> {
    let program = fs::canonicalize(path).map_err(at(Path::new(path)))?;
    let description = describe(&program)?;
    if version_in(&description) != Some(version) {
        return Err(format!("the checkout has version {version}, but {path} is {description}"));
    }
    Ok(program)
}

fn describe(program: &Path) -> Result<String, String> {
    let mut command = Command::new(program);
    command.arg("version");
    Ok(read_output(command)?.trim().to_owned())
}

fn build_static(root: &Path) -> Result<PathBuf, String> {
    tools::provide(&[Tool::Program("musl-gcc", "musl-tools")])?;
    let program = program_path("packaging", "tenure");
    let mut build = Command::new(root.join("packaging/optimised.sh"));
    build.arg(&program).env("LLVM_PROFDATA", install_profdata(root)?);
    run_command(build).map(|()| program)
}

/// The format of profiles changes with the major version of LLVM.
fn install_profdata(root: &Path) -> Result<PathBuf, String> {
    let mut rustc = Command::new("rustc");
    rustc.arg("-vV").current_dir(root);
    let versions = read_output(rustc)?;
    let llvm = versions.split_once("LLVM version: ").and_then(|(_, it)| it.split_once('.'));
    let (major, _) = llvm.ok_or("`rustc -vV` names no version of LLVM")?;
    conda_program(&format!("llvm-tools={major}"), "llvm-profdata")
}

fn make_and_install(root: &Path, program: &Path, directory: &Path) -> Outcome {
    let python = Pytest::install(root, "packaging")?.interpreter();
    let helm = conda_program("kubernetes-helm", "helm")?;
    let run_python = |arguments: &[&str]| {
        let mut command = Command::new(&python);
        command.args(arguments).current_dir(root.join("packaging"));
        command.env("PACKAGES", directory).env("HELM", &helm);
        run_command(command)
    };
    packages::make(root, program, directory, &[])?;
    run_python(&["release.py"])?;
    run_python(&["-m", "pytest", "test_release.py"])?;
    packages::test(root, &python, directory, PROGRAM_TESTS)
}
