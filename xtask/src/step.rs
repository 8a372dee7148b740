//! Runs other programs, and measures how long each step of a command takes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::Outcome;

/// The steps so far, for the summary at the end.
pub(crate) struct Steps {
    started: Instant,
    durations: Vec<(&'static str, Duration)>,
}

impl Steps {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), durations: Vec::new() }
    }

    /// Runs one step, and prints its name before its output.
    ///
    /// # Errors
    /// If the step fails, with the summary and the name of the step.
    pub(crate) fn run(&mut self, name: &'static str, work: impl FnOnce() -> Outcome) -> Outcome {
        println!("\n==> {name}");
        let started = Instant::now();
        let outcome = work();
        self.durations.push((name, started.elapsed()));
        outcome.map_err(|message| format!("{}\n{name} FAILED: {message}", self.summary()))
    }

    /// One line for each step, and the total time.
    pub(crate) fn summary(&self) -> String {
        let mut lines = String::from("\n");
        for (name, duration) in &self.durations {
            lines += &format!("{:>8.1} s  {name}\n", duration.as_secs_f64());
        }
        lines + &format!("{:>8.1} s  total", self.started.elapsed().as_secs_f64())
    }
}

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
