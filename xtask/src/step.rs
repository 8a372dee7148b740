//! Runs other programs.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::Outcome;

/// A cargo command in the root directory. Uses the cargo that started this program, and so the same toolchain.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Command {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(program);
    command.args(arguments).current_dir(root);
    command
}

/// The path of a program that cargo has built with this profile. The target directory is derived from the path of this
/// program, because the user's configuration can move it.
pub(crate) fn program_path(profile: &str, program: &str) -> PathBuf {
    let own_path = std::env::current_exe().expect("the system knows the path of a running program");
    let target =
        own_path.ancestors().nth(2).expect("cargo builds programs in a directory for each profile");
    target.join(profile).join(program)
}

/// Runs a command, which prints to the terminal, and waits for its end.
///
/// # Errors
/// If it cannot be started or fails, with its command line.
pub(crate) fn run_command(mut command: Command) -> Outcome {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{} ({status})", command_line(&command))),
        Err(error) => Err(format!("{}: {error}", command_line(&command))),
    }
}

/// The command line for messages: without the path of the program, and not quoted for a shell.
pub(crate) fn command_line(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let mut words = vec![program.file_name().unwrap_or_default().to_string_lossy().into_owned()];
    words.extend(command.get_args().map(|word| word.to_string_lossy().into_owned()));
    words.join(" ")
}

/// Standard output, and then standard error.
pub(crate) fn text_of(Output { stdout, stderr, .. }: &Output) -> String {
    String::from_utf8_lossy(&[stdout.as_slice(), stderr].concat()).into_owned()
}
