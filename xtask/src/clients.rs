//! Checks the clients for Go, TypeScript and Java. Each has a script `check`, which also builds its driver for the
//! conformance suite.

use std::path::Path;
use std::process::Command;

use tenure_test_databases::{install, missing};

use crate::Outcome;
use crate::step::{program_path, run_command};
use crate::suite;

const LANGUAGES: [&str; 3] = ["go", "typescript", "java"];
/// Programs that the scripts need, and their Debian packages.
const TOOLS: [(&str, &str); 5] = [
    ("javac", "openjdk-17-jdk-headless"),
    ("mvn", "maven"),
    ("npm", "npm"),
    ("openssl", "openssl"),
    ("shellcheck", "shellcheck"),
];

/// Builds the program, and checks these clients, or all.
///
/// # Errors
/// If a language is unknown or a command fails.
pub(crate) fn run(root: &Path, languages: &[&str]) -> Outcome {
    if !languages.iter().all(|language| LANGUAGES.contains(language)) {
        return Err(format!("usage: cargo xtask clients [{}]...", LANGUAGES.join("|")));
    }
    suite::build(root)?;
    check_named(root, if languages.is_empty() { &LANGUAGES } else { languages })
}

/// Checks format, linter, types, tests and installation. The debug program must have been built.
///
/// # Errors
/// If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    check_named(root, &LANGUAGES)
}

/// # Errors
/// If a tool is missing and cannot be installed.
pub(crate) fn install_tools() -> Outcome {
    if missing("go") {
        return Err("the tests need Go 1.26 on PATH; Debian's is too old".to_owned());
    }
    let absent = TOOLS.into_iter().filter(|(program, _)| missing(program));
    let packages: Vec<&str> = absent.map(|(_, package)| package).collect();
    if packages.is_empty() { Ok(()) } else { install(&packages).map_err(|error| error.to_string()) }
}

fn check_named(root: &Path, languages: &[&str]) -> Outcome {
    install_tools()?;
    for language in languages {
        let directory = root.join("clients").join(language);
        let mut shellcheck = Command::new("shellcheck");
        shellcheck.args(["bench", "check", "driver"]).current_dir(&directory);
        let mut check = Command::new(directory.join("check"));
        check.env("TENURE_BIN", program_path("debug", "tenure"));
        run_command(shellcheck)
            .and_then(|()| run_command(check))
            .map_err(|why| format!("{language}: {why}"))?;
    }
    Ok(())
}
