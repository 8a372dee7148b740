//! Errors of the test itself, as opposed to errors of the cluster under test.

use std::process::{Command, Stdio};

use tenure_test_databases::ServerError;

/// The test could not do something. This says nothing about the server.
#[derive(Debug, thiserror::Error)]
#[error("{doing}: {why}")]
pub struct Error {
    doing: String,
    why: String,
}

impl Error {
    /// `doing` is what was tried, `why` is the reason for the failure.
    pub fn new(doing: impl Into<String>, why: impl ToString) -> Self {
        Error { doing: doing.into(), why: why.to_string() }
    }
}

impl From<ServerError> for Error {
    fn from(error: ServerError) -> Self {
        Error::new("the database", error)
    }
}

/// Runs a tool to its end, with `input` on its standard input.
pub(crate) fn tool(command: &mut Command, input: &str) -> Result<String, Error> {
    let shown = format!("{command:?}");
    let failed = |why: &dyn ToString| Error::new(&shown, why.to_string());
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = piped.spawn().map_err(|error| failed(&error))?;
    let mut lines = running.stdin.take().expect("it was asked for");
    // If the tool has already ended, its status is reported below.
    let _ = std::io::Write::write_all(&mut lines, input.as_bytes());
    drop(lines);
    let done = running.wait_with_output().map_err(|error| failed(&error))?;
    if !done.status.success() {
        return Err(failed(&String::from_utf8_lossy(&done.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}
