//! Detects that the reader of standard output has closed the pipe.

use std::io;
use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::failure::Failure;

/// Runs `act` until it ends or the reader of standard output is gone. A command that waits for events would otherwise
/// notice only at its next write, perhaps never.
pub(crate) async fn run_until_closed(
    act: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    tokio::select! {
        biased;
        done = act => done,
        () = closed() => Err(Failure::output(io::ErrorKind::BrokenPipe.into())),
    }
}

async fn closed() {
    let output = io::stdout().as_fd().try_clone_to_owned();
    // Only polled, never written to: the program's own writes stay blocking.
    let output = output.and_then(Sender::from_owned_fd_unchecked);
    // A regular file cannot be polled, and has no reader that could close it.
    let Ok(output) = output else { return std::future::pending().await };
    if output.ready(Interest::ERROR).await.is_err() {
        std::future::pending().await
    }
}
