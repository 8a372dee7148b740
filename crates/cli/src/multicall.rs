//! Other programs in the same executable, selected by its name or first argument: the internal commands of the
//! watchdog and of shell completion, `server` (DoubleDutch's program) and `curl` (the health check in DoubleDutch's compose file).

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use crate::{lock_completion, watchdog};

/// Runs another program, if this executable was called as one.
pub(crate) fn run() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    let program = arguments.next()?;
    let name = Path::new(&program).file_name();
    if name == Some(OsStr::new("server")) {
        return Some(crate::commands::doubledutch::run(arguments.collect()));
    }
    if name == Some(OsStr::new("curl")) {
        return Some(crate::commands::health::as_curl(arguments));
    }
    let first: OsString = arguments.next()?;
    match first.to_str()? {
        watchdog::WATCHDOG => Some(watchdog::watch(arguments)),
        watchdog::RUN => Some(watchdog::run(arguments)),
        lock_completion::NAME => Some(lock_completion::print_names(arguments)),
        // DoubleDutch's arguments are not flags: `tenure doubledutch 8000 n NAME`.
        "doubledutch" => Some(crate::commands::doubledutch::run(arguments.collect())),
        // The container image passes them on without the name of the command.
        word if crate::commands::doubledutch::is_first_argument(word) => {
            Some(crate::commands::doubledutch::run(std::env::args_os().skip(1).collect()))
        }
        _ => None,
    }
}
