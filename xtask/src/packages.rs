//! Makes all packages from one program, and tries them in namespaces.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenure_test_databases::{install, missing};

use crate::step::{cargo, program_path, run_command};
use crate::{Outcome, python, servers};

/// Programs that the scripts and their tests need, and their Debian packages.
const TOOLS: [(&str, &str); 12] = [
    ("buildah", "buildah"),
    ("dnsmasq", "dnsmasq-base"),
    ("ip", "iproute2"),
    ("lintian", "lintian"),
    ("mandb", "man-db"),
    ("mmdebstrap", "mmdebstrap"),
    ("openssl", "openssl"),
    ("prometheus", "prometheus"),
    ("shellcheck", "shellcheck"),
    ("strace", "strace"),
    ("systemd-nspawn", "systemd-container"),
    ("update-ca-certificates", "ca-certificates"),
];
/// The scripts in `packaging` that make one package each.
const SCRIPTS: [&str; 4] = ["deb.sh", "tarball.sh", "wheel.sh", "image.sh"];
const SHELLCHECK: &str = "shellcheck -x packaging/*.sh packaging/tests/*.sh packaging/debian/p*";

/// Makes and tries the packages of the given program, or of the debug program, which it builds.
///
/// # Errors
/// If an argument is unknown or a command fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    match arguments {
        [] => {
            // With the features of the tests, so that no dependency is built twice.
            run_command(cargo(root, &["test", "--locked", "--workspace", "--no-run"]))?;
            check(root)
        }
        [program] if !program.starts_with('-') => make_and_try(root, Path::new(program), "6"),
        _ => Err("usage: cargo xtask packages [PROGRAM]".to_owned()),
    }
}

/// Makes and tries the packages of the debug program, which must have been built.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    // Compression would take minutes with debug information, or at the usual level.
    let stripped = program_path("debug", "tenure-stripped");
    let mut strip = Command::new("strip");
    strip.arg("-o").arg(&stripped).arg(program_path("debug", "tenure"));
    run_command(strip)?;
    make_and_try(root, &stripped, "0")
}

fn make_and_try(root: &Path, program: &Path, xz_level: &str) -> Outcome {
    install_tools()?;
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

fn install_tools() -> Outcome {
    let absent = TOOLS.into_iter().filter(|(program, _)| missing(program));
    let packages: Vec<&str> = absent.map(|(_, package)| package).collect();
    if !packages.is_empty() {
        install(&packages).map_err(|error| error.to_string())?;
    }
    servers::install_named(&["postgres"])
}

/// Checks the scripts and their tests. Returns the interpreter that has the libraries for the tests.
fn lint(root: &Path) -> Result<PathBuf, String> {
    let mut shellcheck = Command::new("sh");
    shellcheck.args(["-c", SHELLCHECK]).current_dir(root);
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
    let user = Command::new("id").arg("-u").output();
    if user.is_ok_and(|user| user.stdout.trim_ascii() == b"0") { "env" } else { "sudo" }
}
