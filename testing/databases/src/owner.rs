//! Servers that refuse to run as root run as the user of their package.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::Command;

use crate::ServerError;
use crate::install::is_root;

/// A command that runs as this user if this process is root, and otherwise as the current user.
pub(crate) fn command_as(user: &str, program: impl AsRef<std::ffi::OsStr>) -> Command {
    if !is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args([&format!("--reuid={user}"), &format!("--regid={user}"), "--init-groups", "--"]);
    command.arg(program);
    command
}

/// Changes the owner of the directory and its contents if this process is root.
pub(crate) fn change_owner(user: &str, directory: &Path) -> Result<(), ServerError> {
    if !is_root() {
        return Ok(());
    }
    run(Command::new("chown").arg("-R").arg(format!("{user}:{user}")).arg(directory)).map(drop)
}

/// Runs a command, and returns its output.
pub(crate) fn run(command: &mut Command) -> Result<String, ServerError> {
    // The arguments may contain a password, so errors show only the program.
    let shown = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| ServerError::new(&shown, error))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(ServerError::new(&shown, String::from_utf8_lossy(&output.stderr)))
}

/// A random password.
pub(crate) fn password() -> Result<String, ServerError> {
    let mut random = [0; 16];
    let read = File::open("/dev/urandom").and_then(|mut source| source.read_exact(&mut random));
    read.map_err(|error| ServerError::new("/dev/urandom", error))?;
    Ok(random.iter().map(|byte| format!("{byte:02x}")).collect())
}
