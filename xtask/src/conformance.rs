//! Runs the conformance suite for clients, which `docs/design/clients.md` describes.

use std::path::Path;

use crate::pytest::Pytest;
use crate::{Outcome, clients, suite};

const SUITE: &str = "conformance";

/// Builds the program, and tests the client with this driver. Without a driver, it is [`check`].
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn run(root: &Path, driver: &[&str]) -> Outcome {
    // It also builds the driver of the library.
    suite::build(root)?;
    if driver.is_empty() {
        clients::check(root)?;
        return check(root);
    }
    let option = format!("--driver={}", shell_words(driver));
    Pytest::install(root, SUITE)?.test("tests/test_clients.py", &[&option])
}

/// Checks format, linter and types of the suite, and runs all its tests. The tests of the workspace and the drivers of
/// the clients must have been built.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    let suite = Pytest::install(root, SUITE)?;
    suite.lint()?;
    suite.test("tests", &[])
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
