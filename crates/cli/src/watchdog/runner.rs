//! The moment between the watchdog and the command: `tenure __run` arranges the new process from inside and becomes
//! the command. This avoids code between fork and exec.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use rustix::process::{Pid, getpgrp, getpid, getppid};
use rustix::termios::tcsetpgrp;

use super::group::signal_set;
use super::options::WatchdogOptions;
use super::{exec_error, platform};

/// The name of the inner command.
pub(crate) const NAME: &str = "__run";

/// Starts the command as the leader of a group of its own.
pub(super) fn start(options: &WatchdogOptions, input: OwnedFd) -> io::Result<Pid> {
    let parent = getpid().as_raw_nonzero().to_string();
    let mut process = Command::new(platform().own_executable()?);
    process
        .arg0("tenure")
        .args([NAME, &parent])
        .arg(if options.may_kill { "kill" } else { "spare" })
        .arg(if options.foreground { "foreground" } else { "background" })
        .args(&options.command)
        .stdin(Stdio::from(input))
        .process_group(0);
    let child = process.spawn()?;
    Pid::from_raw(child.id().cast_signed())
        .ok_or_else(|| io::Error::other("a process without an id"))
}

/// Becomes the command. Comes back only with the exit status of a command that cannot be executed.
pub(crate) fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let parent = arguments.next().and_then(|word| word.to_str()?.parse::<i32>().ok());
    let may_kill = arguments.next().is_some_and(|word| word == "kill");
    let foreground = arguments.next().is_some_and(|word| word == "foreground");
    let Some(program) = arguments.next() else {
        eprintln!("tenure: this is an internal command; use tenure lock");
        return ExitCode::from(64);
    };
    if may_kill {
        // Without this a killed watchdog would leave the command running unwatched.
        let requested = platform().end_with_parent();
        let orphaned = getppid().map(|pid| pid.as_raw_nonzero().get()) != parent;
        if requested.is_err() || orphaned {
            return ExitCode::from(69);
        }
    }
    if foreground {
        // SIGTTOU is still blocked, as the watchdog left it. A terminal that went away meanwhile is no reason not to run.
        if let Ok(terminal) = std::fs::File::open("/dev/tty") {
            let _ = tcsetpgrp(&terminal, getpgrp());
        }
    }
    // Unblocking cannot fail for a set that was blocked.
    let _ = signal_set().thread_unblock();
    let error = Command::new(&program).args(arguments).exec();
    let why = exec_error::explain_exec_error(&program, &error);
    eprintln!("tenure: cannot run {}: {why}", program.to_string_lossy().escape_debug());
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}
