//! Runs the Rust tests: the same programs as `cargo test --workspace`, in less time.
//!
//! Most tests wait for servers and timeouts, so more tests run at once than there are processors. Work that never waits can
//! run at the same time with the lowest priority: the simulation, which has its own clock, and checks that only compile.

use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::available_parallelism;

use serde_json::Value;

use crate::Outcome;
use crate::scratch;
use crate::step::{cargo, command_line};

/// The package whose tests run with the lowest priority.
const SIMULATION: &str = "tenure-sim";

/// How many tests of a program run at once, for each processor.
const TESTS_PER_PROCESSOR: usize = 2;

/// A program that cargo has built from tests.
pub(crate) struct TestProgram {
    path: PathBuf,
    /// The directory of the package, which tests expect as their working directory.
    directory: PathBuf,
    package: String,
}

/// Runs test programs. Continues after a failed one.
///
/// # Errors
/// If a test fails, with the commands that repeat it.
pub(crate) fn run(programs: &[TestProgram]) -> Outcome {
    let scratch = scratch::create_in_memory()?;
    let directory = scratch.as_ref().map(|scratch| scratch.path());
    all_passed(programs.iter().map(|program| run_program(program, directory)))
}

/// Runs cargo commands and then test programs with the lowest priority. Begins no further one once `is_cancelled` is set.
///
/// # Errors
/// If one fails, with the commands that repeat it.
pub(crate) fn run_in_background(
    checks: Vec<Command>,
    programs: &[TestProgram],
    is_cancelled: &AtomicBool,
) -> Outcome {
    let scratch = scratch::create_in_memory()?;
    let directory = scratch.as_ref().map(|scratch| scratch.path());
    let checks = checks.into_iter().map(|check| (command_line(&check), check));
    let tests =
        programs.iter().map(|program| (program.retry_command(), program.command(directory)));
    let wanted = checks.chain(tests).take_while(|_| !is_cancelled.load(Ordering::Relaxed));
    all_passed(
        wanted.map(|(retry_command, command)| run_with_low_priority(&command, &retry_command)),
    )
}

fn all_passed(outcomes: impl Iterator<Item = Outcome>) -> Outcome {
    let failed: Vec<String> = outcomes.filter_map(Result::err).collect();
    if failed.is_empty() { Ok(()) } else { Err(failed.join(", ")) }
}

/// Builds all test programs.
pub(crate) fn build(root: &Path) -> Result<Vec<TestProgram>, String> {
    let format = "--message-format=json-render-diagnostics";
    let mut build = cargo(root, &["test", "--locked", "--workspace", "--no-run", format]);
    let built = build.stderr(Stdio::inherit()).output().map_err(|error| error.to_string())?;
    if !built.status.success() {
        return Err(command_line(&build));
    }
    let messages = String::from_utf8_lossy(&built.stdout);
    let programs: Vec<TestProgram> = messages.lines().filter_map(parse_message).collect();
    if programs.is_empty() { Err("cargo built no tests".to_owned()) } else { Ok(programs) }
}

/// Parses a JSON message of cargo. Returns `None` if it does not announce a test program.
fn parse_message(message: &str) -> Option<TestProgram> {
    let message: Value = serde_json::from_str(message).ok()?;
    if message["profile"]["test"] != true {
        return None;
    }
    let directory = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
    let path = PathBuf::from(message["executable"].as_str()?);
    let package = message["package_id"].as_str()?;
    // `path+file:///…/testing/sim#tenure-sim@0.1.0`, or `…/crates/tenure#0.1.0` if directory and package have one name.
    let named = package.rsplit('#').next()?.split_once('@').map(|(name, _)| name);
    let package = named.or_else(|| directory.file_name()?.to_str())?.to_owned();
    Some(TestProgram { path, directory, package })
}

fn run_program(program: &TestProgram, scratch: Option<&Path>) -> Outcome {
    println!("\n     Running {}", program.name());
    let status = program.command(scratch).status();
    if status.is_ok_and(|status| status.success()) { Ok(()) } else { Err(program.retry_command()) }
}

/// Runs a command with the lowest priority, and prints its output at the end, so that it does not mix with that of others.
///
/// # Errors
/// If the command fails, with `retry_command`.
fn run_with_low_priority(command: &Command, retry_command: &str) -> Outcome {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    nice.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    let output = nice.output();
    println!(
        "\n     Finished {retry_command}\n{}",
        output.as_ref().map_or_else(ToString::to_string, text_of)
    );
    if output.is_ok_and(|output| output.status.success()) {
        Ok(())
    } else {
        Err(retry_command.to_owned())
    }
}

/// Standard output, and then standard error.
pub(crate) fn text_of(Output { stdout, stderr, .. }: &Output) -> String {
    String::from_utf8_lossy(&[stdout.as_slice(), stderr].concat()).into_owned()
}

impl TestProgram {
    pub(crate) fn is_simulation(&self) -> bool {
        self.package == SIMULATION
    }

    /// The directory of the package and the name of the file, such as `sim/all-1f3a…`.
    pub(crate) fn name(&self) -> String {
        let file = self.path.file_name().unwrap_or_default().to_string_lossy();
        format!("{}/{file}", self.directory.file_name().unwrap_or_default().to_string_lossy())
    }

    /// A command that runs only the tests of this package.
    fn retry_command(&self) -> String {
        format!("cargo test -p {}", self.package)
    }

    pub(crate) fn command(&self, scratch: Option<&Path>) -> Command {
        let processors = available_parallelism().map_or(1, NonZero::get);
        // The simulation never waits, so more threads would only take processor time from tests that do.
        let per_processor = if self.is_simulation() { 1 } else { TESTS_PER_PROCESSOR };
        let mut command = Command::new(&self.path);
        command.current_dir(&self.directory).env("CARGO_MANIFEST_DIR", &self.directory);
        command.env("RUST_TEST_THREADS", (processors * per_processor).to_string());
        if let Some(scratch) = scratch {
            command.env("TMPDIR", scratch);
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::parse_message;

    #[test]
    fn only_test_programs_are_found() {
        let message = |test: bool| {
            format!(
                r#"{{"reason":"compiler-artifact","package_id":"path+file:///w/testing/sim#tenure-sim@0.1.0",
                "manifest_path":"/w/testing/sim/Cargo.toml","profile":{{"test":{test}}},"executable":"/t/all-1"}}"#
            )
        };
        let found = parse_message(&message(true)).unwrap();
        assert_eq!((found.package.as_str(), found.name().as_str()), ("tenure-sim", "sim/all-1"));
        let unnamed = message(true)
            .replace("testing/sim#tenure-sim@", "crates/tenure#")
            .replace("/sim/", "/tenure/");
        assert_eq!(parse_message(&unnamed).unwrap().package, "tenure");
        assert!(parse_message(&message(false)).is_none());
        assert!(parse_message("warning: something else").is_none());
    }
}
