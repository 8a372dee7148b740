//! Makes all packages from one program, and tries them in namespaces.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenure_test_databases::is_root;

use crate::step::{program_path, run_command};
use crate::tools::{self, OPENSSL, PYTHON, SHELLCHECK, Tool};
use crate::{Outcome, python, rust_tests};

pub(crate) const TOOLS: &[Tool] = &[
    Tool::Root,
    Tool::Database("postgres"),
    Tool::Program("buildah", "buildah"),
    Tool::Program("dnsmasq", "dnsmasq-base"),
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
const LINT_SCRIPTS: &str = "shellcheck -x packaging/*.sh packaging/tests/*.sh packaging/debian/p*";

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

/// The debug program without its symbols, which would take long to compress.
fn build_stripped(root: &Path) -> Result<PathBuf, String> {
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
    if packages.exists() {
        std::fs::remove_dir_all(&packages)
            .map_err(|error| format!("{}: {error}", packages.display()))?;
    }
    for script in SCRIPTS {
        let mut make = Command::new(root.join("packaging").join(script));
        make.arg(program).env("OUT", &packages).env("DPKG_DEB_COMPRESSOR_LEVEL", xz_level);
        make.env("BUILDAH", format!("{} buildah", as_root()));
        run_command(make)?;
    }
    let mut tests = Command::new(as_root());
    tests.arg(root.join("packaging/tests/run.sh")).arg(python).arg(&packages);
    run_command(tests)?;
    let mut sizes = Command::new("ls");
    sizes.args([OsStr::new("-go"), program.as_os_str(), packages.as_os_str()]);
    run_command(sizes)
}

/// Checks the scripts and their tests. Returns the interpreter that has the libraries for the tests.
fn lint(root: &Path) -> Result<PathBuf, String> {
    let mut shellcheck = Command::new("sh");
    shellcheck.args(["-c", LINT_SCRIPTS]).current_dir(root);
    run_command(shellcheck)?;
    let environment = program_path("packaging", "python");
    python::create_environment(&environment)?;
    let interpreter = environment.join("bin/python");
    let run = |arguments: &[&str]| {
        let mut command = Command::new(&interpreter);
        command.arg("-m").args(arguments).current_dir(root.join("packaging"));
        run_command(command)
    };
    run(&["pip", "install", "--quiet", "--upgrade", python::PIP])?;
    run(&["pip", "install", "--quiet", "--group", "dev"])?;
    run(&["ruff", "format", "--check", "."])?;
    run(&["ruff", "check", "."])?;
    run(&["mypy"])?;
    Ok(interpreter)
}

/// The program that runs its arguments as root.
fn as_root() -> &'static str {
    if is_root() { "env" } else { "sudo" }
}
