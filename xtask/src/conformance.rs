//! Runs the conformance suite for clients, which `docs/design/clients.md` describes.

use std::path::Path;
use std::process::Command;

use crate::step::{cargo, program_path, run_command};
use crate::{Outcome, python, scratch};

const SUITE: &str = "testing/conformance";

/// Builds the program, and tests the client with this driver. Without a driver, it is [`check`].
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn run(root: &Path, driver: &[&str]) -> Outcome {
    // With the features of the tests, so that no dependency is built twice. It also builds the driver of the library.
    run_command(cargo(root, &["test", "--locked", "--workspace", "--no-run"]))?;
    if driver.is_empty() {
        return check(root);
    }
    install(root)?;
    test(
        &root.join(SUITE).join("tests/test_clients.py"),
        &[&format!("--driver={}", shell_words(driver))],
    )
}

/// Checks format, linter and types of the suite, and runs all its tests. The tests of the workspace must have been built.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    install(root)?;
    run_in_suite(root, &["ruff", "format", "--check", "."])?;
    run_in_suite(root, &["ruff", "check", "."])?;
    run_in_suite(root, &["mypy"])?;
    test(&root.join(SUITE).join("tests"), &[])
}

fn install(root: &Path) -> Outcome {
    python::create_environment(&program_path("conformance", "python"))?;
    run_in_suite(root, &["pip", "install", "--quiet", "--upgrade", python::PIP])?;
    run_in_suite(root, &["pip", "install", "--quiet", "--group", "dev"])
}

/// Stays in the working directory, because the command of a driver can have relative paths.
fn test(path: &Path, options: &[&str]) -> Outcome {
    let mut pytest = module(&["pytest"]);
    pytest.arg(path).args(options).env("TENURE_BIN", program_path("debug", "tenure"));
    let scratch = scratch::create_in_memory()?;
    if let Some(scratch) = &scratch {
        pytest.env("TMPDIR", scratch.path());
    }
    run_command(pytest)
}

fn run_in_suite(root: &Path, arguments: &[&str]) -> Outcome {
    let mut command = module(arguments);
    command.current_dir(root.join(SUITE));
    run_command(command)
}

fn module(arguments: &[&str]) -> Command {
    let mut command = Command::new(program_path("conformance", "python/bin/python"));
    command.arg("-m").args(arguments);
    command
}

/// One string that a shell splits into these words.
fn shell_words(words: &[&str]) -> String {
    let quoted = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''")));
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::shell_words;

    #[test]
    fn spaces_and_quotes_in_the_command_of_a_driver_are_kept() {
        assert_eq!(shell_words(&["node", "ann's driver"]), r"'node' 'ann'\''s driver'");
    }
}
