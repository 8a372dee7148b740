//! System packages: finds and installs missing ones.

use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use crate::process::ServerError;

/// Whether the program of a package is missing. Debian has some programs outside of the search path.
pub fn missing(program: &str) -> bool {
    let places = std::env::var_os("PATH").unwrap_or_default();
    let mut places: Vec<_> = std::env::split_paths(&places).collect();
    places.extend(["/usr/sbin", "/sbin"].map(Into::into));
    !places.iter().any(|place| Path::new(place).join(program).is_file())
}

/// Makes sure that a program exists. Installs its packages if `CI=true` or `TENURE_INSTALL=1` is set, and otherwise
/// fails with the packages to install.
pub fn needed(program: &str, packages: &[&str]) -> Result<(), ServerError> {
    // Tests of one process may install concurrently, but the package manager runs only once at a time.
    static ONE: Mutex<()> = Mutex::new(());
    let _one = ONE.lock().unwrap_or_else(PoisonError::into_inner);
    if !missing(program) {
        return Ok(());
    }
    if is_asked() {
        return install(packages);
    }
    let why = format!(
        "run `cargo xtask tools` or `apt-get install {}`; `cargo xtask test` needs no database",
        packages.join(" ")
    );
    Err(ServerError::new(&format!("`{program}` is not installed"), why))
}

/// Whether the installation of packages is enabled.
pub(crate) fn is_asked() -> bool {
    let asked = |name, value| std::env::var(name).is_ok_and(|set| set == value);
    asked("CI", "true") || asked("TENURE_INSTALL", "1")
}

/// Installs packages without starting their services, as root or with `sudo`.
///
/// # Errors
///
/// If that fails, with the command to install them.
pub fn install(packages: &[&str]) -> Result<(), ServerError> {
    let mut arguments = vec!["install", "-y", "-qq", "--no-install-recommends"];
    arguments.extend(packages);
    let installed = apt(&["update", "-qq"]).and_then(|()| apt(&arguments));
    let by_hand = format!("install it as root: apt-get {}", arguments.join(" "));
    installed.map_err(|error| ServerError::new(&error.to_string(), by_hand))
}

fn apt(arguments: &[&str]) -> Result<(), ServerError> {
    let who = if is_root() { "env" } else { "sudo" };
    let mut command = Command::new(who);
    // Prevents that a package starts its service, which would use the default port.
    command.args(["DEBIAN_FRONTEND=noninteractive", "RUNLEVEL=1", "apt-get"]);
    command.args(["-o", "DPkg::Lock::Timeout=300"]).args(arguments);
    let shown = format!("{who} apt-get {}", arguments.join(" "));
    let status = command.status().map_err(|error| ServerError::new(&shown, error))?;
    if status.success() { Ok(()) } else { Err(ServerError::new(&shown, status)) }
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    Command::new("id").arg("-u").output().is_ok_and(|id| id.stdout.trim_ascii() == b"0")
}
