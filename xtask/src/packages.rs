//! Makes all packages from one program, and tries them in namespaces.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenure_test_databases::is_root;

use crate::pytest::Pytest;
use crate::step::{program_path, remove_directory, run_command, shell};
use crate::tools::{self, OPENSSL, PYTHON, SHELLCHECK, Tool};
use crate::{Outcome, rust_tests};

pub(crate) const TOOLS: &[Tool] = &[
    Tool::Root,
    Tool::Program("buildah", "buildah"),
    Tool::Program("ip", "iproute2"),
    Tool::Program("lintian", "lintian"),
    Tool::Program("mandb", "man-db"),
    Tool::Program("mmdebstrap", "mmdebstrap"),
    Tool::Program("prometheus", "prometheus"),
    Tool::Program("strace", "strace"),
    Tool::Program("systemd-nspawn", "systemd-container"),
    Tool::Program("update-ca-certificates", "ca-certificates"),
    Tool::PythonVenv,
    OPENSSL,
    PYTHON,
    SHELLCHECK,
];
/// The scripts in `packaging` that make one package each.
const SCRIPTS: [&str; 4] = ["deb.sh", "tarball.sh", "wheel.sh", "image.sh"];
const LINT_SCRIPTS: &str = "shellcheck -x packaging/*.sh packaging/tests/*.sh packaging/tests/node/*.sh packaging/debian/p*";

/// Makes and tries the packages of the given program, or of the debug program, which it builds.
///
/// # Errors
/// If an argument is unknown or a command fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    match arguments {
        [] => {
            tools::provide(TOOLS)?;
            make_and_try(root, &build_stripped(root)?, "0")
        }
        [program] if !program.starts_with('-') => {
            tools::provide(TOOLS)?;
            make_and_try(root, Path::new(program), "6")
        }
        _ => Err("usage: cargo xtask packages [PROGRAM]".to_owned()),
    }
}

/// Replaces a directory by one with the packages of a program. The scripts get these variables.
pub(crate) fn make(
    root: &Path,
    program: &Path,
    packages: &Path,
    variables: &[(&str, &str)],
) -> Outcome {
    remove_directory(packages)?;
    SCRIPTS.into_iter().try_for_each(|script| {
        let mut make = Command::new(root.join("packaging").join(script));
        make.arg(program).env("OUT", packages).envs(variables.iter().copied());
        make.env("BUILDAH", format!("{} buildah", as_root()));
        run_command(make)
    })
}

/// Runs these files of tests, or all.
pub(crate) fn test(root: &Path, python: &Path, packages: &Path, files: &[&str]) -> Outcome {
    let mut tests = Command::new(as_root());
    tests.arg(root.join("packaging/tests/run.sh")).arg(python).arg(packages).args(files);
    run_command(tests)
}

/// The debug program without its symbols, which would take long to compress.
pub(crate) fn build_stripped(root: &Path) -> Result<PathBuf, String> {
    rust_tests::build_program(root)?;
    let stripped = program_path("debug", "tenure-stripped");
    let mut strip = Command::new("strip");
    strip.arg("-o").arg(&stripped).arg(program_path("debug", "tenure"));
    run_command(strip)?;
    Ok(stripped)
}

fn make_and_try(root: &Path, program: &Path, xz_level: &str) -> Outcome {
    let python = lint(root)?;
    let packages = program_path("packaging", "packages");
    make(root, program, &packages, &[("DPKG_DEB_COMPRESSOR_LEVEL", xz_level)])?;
    test(root, &python, &packages, &[])?;
    let mut sizes = Command::new("ls");
    sizes.args([OsStr::new("-go"), program.as_os_str(), packages.as_os_str()]);
    run_command(sizes)
}

/// Checks the scripts and their tests. Returns the interpreter that has the libraries for the tests.
pub(crate) fn lint(root: &Path) -> Result<PathBuf, String> {
    run_command(shell(root, LINT_SCRIPTS))?;
    let scripts = Pytest::install(root, "packaging")?;
    scripts.check_types().map(|()| scripts.interpreter())
}

/// The program that runs its arguments as root.
pub(crate) fn as_root() -> &'static str {
    if is_root() { "env" } else { "sudo" }
}
