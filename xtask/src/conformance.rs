//! Runs the conformance suite for clients, which `docs/design/clients.md` describes.

use std::path::Path;

use crate::pytest::Pytest;
use crate::tools::{self, OPENSSL, PYTHON, Tool};
use crate::{Outcome, clients, rust_tests, turn};

pub(crate) const TOOLS: &[Tool] = &[OPENSSL, PYTHON, Tool::PythonVenv, Tool::Database("postgres")];
const SUITE: &str = "testing/conformance";

/// Arguments: none, and the scenarios and the clients of this repository take turns; `--all`, and each runs all, as do broken
/// clients that test the suite; or the command of a driver.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    match arguments {
        [] => test_own_clients(
            root,
            &["-m", "not self_test", &format!("--turn={}", turn::current(root)?)],
        ),
        ["--all"] => test_own_clients(root, &[]),
        driver => test_driver(root, driver),
    }
}

fn test_own_clients(root: &Path, options: &[&str]) -> Outcome {
    tools::provide(&[TOOLS, clients::TOOLS].concat())?;
    rust_tests::build_program(root)?;
    clients::build_drivers(root)?;
    let suite = Pytest::install(root, SUITE)?;
    suite.lint()?;
    suite.test("tests", options)
}

fn test_driver(root: &Path, driver: &[&str]) -> Outcome {
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    let option = format!("--driver={}", shell_words(driver));
    Pytest::install(root, SUITE)?.test("tests/test_clients.py", &[&option])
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
