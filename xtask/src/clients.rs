//! Checks the clients for Go, TypeScript and Java. Each has a script `check`.

use std::fs::File;
use std::path::Path;

use crate::pytest::run_tests;
use crate::step::{program_path, run_command, shell};
use crate::tools::{self, GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, OPENSSL, SHELLCHECK, Tool};
use crate::{Outcome, once, rust_tests};

pub(crate) const TOOLS: &[Tool] =
    &[GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, OPENSSL, SHELLCHECK, SQLITE];
/// Saves the test of a Go recipe from compiling SQLite.
const SQLITE: Tool = Tool::Library("libsqlite3-dev");
const LANGUAGES: [&str; 3] = ["go", "typescript", "java"];

/// Checks types, tests and installation of these clients, or of all.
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

/// Builds a client's driver for the conformance suite, in a checkout of this or an earlier version.
pub(crate) fn build_driver(root: &Path, client: &str) -> Outcome {
    let script = match client {
        "go" => "go build -buildvcs=false -o build/driver ./internal/driver",
        "typescript" => "node build.js",
        "java" => {
            "javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8 -d target/driver src/main/java/tenure/*.java src/driver/java/*.java"
        }
        _ => return Ok(()),
    };
    tools::provide(TOOLS)?;
    run_command(shell(&root.join("clients").join(client), script))
}

/// The script `check` replaces the client's driver, so it must not run beside the conformance suite.
pub(crate) fn lock_directory(client: &str) -> Result<File, String> {
    once::lock(&program_path("clients", client))
}

fn check(root: &Path, language: &str) -> Outcome {
    let _lock = lock_directory(language)?;
    let directory = root.join("clients").join(language);
    run_tests(shell(&directory, "shellcheck bench check driver && ./check"))
        .map_err(|why| format!("{language}: {why}"))
}
