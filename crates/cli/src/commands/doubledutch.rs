//! `tenure doubledutch`: a server with DoubleDutch's command line. Its arguments are not flags, so they are parsed
//! here.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;

use crate::failure::Failure;

/// Run a server with the command line and the API of DoubleDutch
#[derive(Args, Debug)]
#[command(disable_help_flag = true, after_help = "Example:\n  tenure doubledutch 8000")]
pub(crate) struct DoubledutchArgs {
    /// PORT [n NAME] [p MS] [t N] [h 0] [a KEY] [c CRT] [k KEY-FILE] [--no-status-tokens]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "PORT")]
    words: Vec<OsString>,
}

/// Runs the server until it is stopped.
pub(crate) fn run(words: Vec<OsString>) -> ExitCode {
    let words = words.into_iter().map(|word| word.to_string_lossy().into_owned()).collect();
    tenure_server::doubledutch::run(words)
}

/// Whether DoubleDutch's command line can begin with this word. No other command does.
pub(crate) fn is_first_argument(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_digit()) || word == "--no-status-tokens"
}

/// Reached only if flags stand before the name of the command.
pub(crate) fn explain(arguments: &DoubledutchArgs) -> Result<(), Failure> {
    let words: Vec<_> = arguments.words.iter().map(|word| word.to_string_lossy()).collect();
    let line = words.join(" ");
    Err(Failure::usage(format!(
        "doubledutch must be the first argument, as in: tenure doubledutch {line}"
    )))
}
