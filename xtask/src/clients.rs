//! Checks the clients for Go, TypeScript and Java. Each has a script `check`.

use std::path::Path;
use std::process::Command;

use crate::step::{program_path, run_command};
use crate::tools::{self, GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, OPENSSL, SHELLCHECK, Tool};
use crate::{Outcome, rust_tests};

pub(crate) const TOOLS: &[Tool] =
    &[GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, OPENSSL, SHELLCHECK, SQLITE];
/// Saves the test of a Go recipe from compiling SQLite.
const SQLITE: Tool = Tool::Library("libsqlite3-dev");
const LANGUAGES: [&str; 3] = ["go", "typescript", "java"];

/// The command that builds each client's driver for the conformance suite, in its directory.
const BUILDS: [(&str, &str); 3] = [
    ("go", "go build -buildvcs=false -o build/driver ./internal/driver"),
    ("typescript", "node build.js"),
    (
        "java",
        "javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8 -d target/driver src/main/java/tenure/*.java src/driver/java/*.java",
    ),
];

/// Checks format, linter, types, tests and installation of these clients, or of all.
///
/// # Errors
/// If a language is unknown or a command fails.
pub(crate) fn run(root: &Path, languages: &[&str]) -> Outcome {
    if !languages.iter().all(|language| LANGUAGES.contains(language)) {
        return Err(format!("usage: cargo xtask clients [{}]...", LANGUAGES.join("|")));
    }
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    let languages = if languages.is_empty() { &LANGUAGES } else { languages };
    languages.iter().try_for_each(|language| check(root, language))
}

/// Builds the drivers in a checkout of this or an earlier version.
pub(crate) fn build_drivers(root: &Path) -> Outcome {
    BUILDS.iter().try_for_each(|(language, script)| {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).current_dir(root.join("clients").join(language));
        run_command(shell)
    })
}

fn check(root: &Path, language: &str) -> Outcome {
    let directory = root.join("clients").join(language);
    let mut shellcheck = Command::new("shellcheck");
    shellcheck.args(["bench", "check", "driver"]).current_dir(&directory);
    let mut check = Command::new(directory.join("check"));
    check.env("TENURE_BIN", program_path("debug", "tenure"));
    run_command(shellcheck)
        .and_then(|()| run_command(check))
        .map_err(|why| format!("{language}: {why}"))
}
