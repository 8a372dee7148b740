//! Runs the conformance suite for clients, which `docs/design/clients.md` describes.

use std::path::Path;

use crate::tools::{self, OPENSSL, Tool};
use crate::{Outcome, clients, python, rust_tests};

pub(crate) const TOOLS: &[Tool] = &[OPENSSL, Tool::Database("postgres")];
pub(crate) const CLIENTS: [&str; 5] = ["python", "rust", "go", "typescript", "java"];
const SCENARIOS: &str = "tests/test_clients.py";

/// Arguments: a client, `command-line`, `suite [--all]`, none for all of these, or the command of a driver.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    let suite = python::suite(root, "testing/conformance")?;
    match arguments {
        [] => CLIENTS.iter().chain(&["command-line", "suite"]).try_for_each(|it| run(root, &[it])),
        [client] if CLIENTS.contains(client) => {
            let _lock = clients::lock_directory(client)?;
            clients::build_driver(root, client)?;
            // As a separate argument, `python` would be a directory to pytest, which would load that suite's configuration.
            suite.test(SCENARIOS, &[&format!("--client={client}")])
        }
        ["command-line"] => suite.test("tests/test_command_line.py", &[]),
        ["suite"] => {
            suite.check_types()?;
            let others = "not (self_test or test_clients.py or test_command_line.py)";
            suite.test("tests", &["--numprocesses=0", "-k", others])
        }
        ["suite", "--all"] => {
            run(root, &["suite"])?;
            suite.test("tests", &["-m", "self_test"])
        }
        [option, ..] if option.starts_with('-') => Err(
            "usage: cargo xtask conformance [CLIENT | command-line | suite [--all] | DRIVER...]"
                .to_owned(),
        ),
        driver => suite.test(SCENARIOS, &[&format!("--driver={}", shell_words(driver))]),
    }
}

/// One string that a shell splits into these words.
fn shell_words(words: &[&str]) -> String {
    let quoted = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''")));
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_and_quotes_in_the_command_of_a_driver_are_kept() {
        assert_eq!(shell_words(&["node", "ann's driver"]), r"'node' 'ann'\''s driver'");
    }
}
