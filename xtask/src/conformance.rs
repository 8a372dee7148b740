//! Runs the conformance suite for clients, which `docs/design/clients.md` describes.

use std::path::Path;

use crate::levels::changed_since;
use crate::pytest::Pytest;
use crate::tools::{self, OPENSSL, PYTHON, Tool};
use crate::{Outcome, clients, rust_tests, turn};

pub(crate) const TOOLS: &[Tool] = &[OPENSSL, PYTHON, Tool::PythonVenv, Tool::Database("postgres")];
const SUITE: &str = "testing/conformance";

/// Names the commit on which the change is based.
pub(crate) const BASE_VARIABLE: &str = "XTASK_BASE";
const DEFAULT_BASES: [&str; 3] = ["origin/main", "main", "HEAD~"];
/// The files of each client, with its driver.
const CLIENTS: [(&str, &[&str]); 5] = [
    ("python", &["python/src", "testing/conformance/drivers/python_driver.py"]),
    ("rust", &["crates/tenure", "crates/api"]),
    ("go", &["clients/go"]),
    ("typescript", &["clients/typescript"]),
    ("java", &["clients/java"]),
];

/// Arguments: none, and changed clients run all scenarios while the others take turns; `--all`, and each runs all, as do
/// broken clients that test the suite; or the command of a driver.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    match arguments {
        [] => test_in_turns(root),
        ["--all"] => test_own_clients(root, &[]),
        driver => test_driver(root, driver),
    }
}

fn test_in_turns(root: &Path) -> Outcome {
    let base = std::env::var(BASE_VARIABLE).ok().filter(|commit| !commit.is_empty());
    let changed = clients_without_turns(base.as_deref(), |commit| changed_since(root, commit).ok());
    println!("Clients that run all scenarios: {changed:?}");
    let turn = turn::current(root)?.to_string();
    // As a separate argument, `python` would be a directory to pytest, which would load that suite's configuration.
    let changed = Vec::from_iter(changed.iter().map(|client| format!("--changed={client}")));
    let mut options = vec!["-m", "not self_test", "--turn", &turn];
    options.extend(changed.iter().map(String::as_str));
    test_own_clients(root, &options)
}

/// The changed clients, but none if all have changed, because that would take too long. A main branch that does not
/// differ from the working tree already contains the change, and so is no base.
fn clients_without_turns(
    base: Option<&str>,
    files_since: impl Fn(&str) -> Option<Vec<String>>,
) -> Vec<&'static str> {
    let files = match base {
        Some(commit) => files_since(commit),
        None => DEFAULT_BASES.into_iter().filter_map(files_since).find(|it| !it.is_empty()),
    };
    let has_changed =
        |source: &&str| files.iter().flatten().any(|it| Path::new(it).starts_with(source));
    let changed = CLIENTS.into_iter().filter(|(_, sources)| sources.iter().any(has_changed));
    let changed = Vec::from_iter(changed.map(|(client, _)| client));
    if changed.len() < CLIENTS.len() { changed } else { Vec::new() }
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
    use super::*;

    #[test]
    fn changed_clients_take_no_turns_unless_all_have_changed() {
        let four = "python/src/a crates/api/a clients/go/a clients/typescript/a";
        let five = format!("{four} clients/java/a");
        let go = ("origin/main", "clients/go/lock.go README.md");
        let java = ("main", "clients/java/pom.xml");
        for (base, history, expected) in [
            (None, &[go, java][..], &["go"][..]),
            (None, &[java], &["java"]),
            (None, &[("main", "README.md")], &[]),
            (None, &[("origin/main", ""), ("main", ""), ("HEAD~", "clients/go/a")], &["go"]),
            (None, &[("main", four)], &["python", "rust", "go", "typescript"]),
            (None, &[("main", &five)], &[]),
            (None, &[], &[]),
            (Some("main"), &[go, java], &["java"]),
            (Some("HEAD"), &[go, ("HEAD", "")], &[]),
            (Some("0000000"), &[go], &[]),
        ] {
            let files_since = |commit: &str| {
                let (_, files) = history.iter().find(|(known, _)| *known == commit)?;
                Some(files.split_whitespace().map(str::to_owned).collect())
            };
            assert_eq!(clients_without_turns(base, files_since), expected, "{base:?} {history:?}");
        }
        for source in CLIENTS.iter().flat_map(|(_, sources)| *sources) {
            assert!(crate::root().join(source).exists(), "{source}");
        }
    }

    #[test]
    fn spaces_and_quotes_in_the_command_of_a_driver_are_kept() {
        assert_eq!(shell_words(&["node", "ann's driver"]), r"'node' 'ann'\''s driver'");
    }
}
