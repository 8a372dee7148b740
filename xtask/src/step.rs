//! Steps that several commands share, such as running another program.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::{fs, io};

/// The result of a command or step. The error is the message for the terminal.
pub(crate) type Outcome = Result<(), String>;

/// The root directory of the repository.
pub(crate) fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().expect("xtask is a directory in the root").to_owned()
}

/// A cargo command in the root directory. Uses the cargo that started this program, and so the same toolchain.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Command {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(program);
    command.args(arguments).current_dir(root);
    // Incremental data slows the first build and doubles its size. All commands must agree, or each would build again.
    command.env("CARGO_INCREMENTAL", std::env::var_os("CARGO_INCREMENTAL").unwrap_or("0".into()));
    command
}

/// Like [`cargo`], but clippy compiles the workspace's crates. `cargo clippy` would go through all code a second time.
pub(crate) fn cargo_with_clippy(root: &Path, arguments: &[&str]) -> Command {
    let mut command = cargo(root, arguments);
    command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    command
}

/// A script for `sh`, in a directory.
pub(crate) fn shell(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]).current_dir(directory);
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

/// The standard output of a command that must succeed.
pub(crate) fn read_output(mut command: Command) -> Result<String, String> {
    let command_line = command_line(&command);
    let output = command.output().map_err(|error| format!("{command_line}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command_line}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    String::from_utf8(output.stdout).map_err(|_| format!("{command_line}: not UTF-8"))
}

/// The output of git in a directory.
pub(crate) fn git(directory: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut git = Command::new("git");
    git.args(arguments).current_dir(directory);
    read_output(git)
}

/// The files below a directory that git does not ignore, relative to it.
pub(crate) fn list_files(directory: &Path) -> Result<Vec<String>, String> {
    let listed = git(directory, &["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
    // Git also lists files that are deleted, but not yet in a commit.
    let files = listed.split('\0').filter(|file| directory.join(file).is_file());
    Ok(files.map(str::to_owned).collect())
}

/// Removes a directory, if it exists.
pub(crate) fn remove_directory(directory: &Path) -> Outcome {
    if directory.exists() { fs::remove_dir_all(directory).map_err(at(directory)) } else { Ok(()) }
}

/// Makes the message for an error at this path.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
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
