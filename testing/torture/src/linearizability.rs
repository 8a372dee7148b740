//! Builds and runs the Go program in `testing/linearizability`, which checks a history with Porcupine.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Error, tool};

/// Builds the checker in `directory`, and returns its path.
///
/// # Errors
/// If Go is missing, or cannot download Porcupine.
pub fn build_checker(directory: &Path) -> Result<PathBuf, Error> {
    let checker = directory.join("linearizability");
    let mut go = Command::new("go");
    go.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../linearizability"));
    tool(go.args(["build", "-buildvcs=false", "-o"]).arg(&checker), "")?;
    Ok(checker)
}

/// Returns a line for each lock or row that is not linearizable. A check that takes too long is an error.
pub(crate) fn check(checker: &Path, history: &Path) -> Result<Vec<String>, Error> {
    let output = Command::new(checker).arg(history).output();
    let output = output.map_err(|error| Error::new("Porcupine", error))?;
    let lines: Vec<_> =
        String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
    match (output.status.code(), lines.is_empty()) {
        (Some(0), true) | (Some(1), false) => Ok(lines),
        _ => {
            let why = String::from_utf8_lossy(&output.stderr);
            Err(Error::new("Porcupine", format!("{} ({})", why.trim(), output.status)))
        }
    }
}
