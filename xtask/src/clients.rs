//! Checks the clients for Go, TypeScript and Java. Each has a script `check`, which also builds its driver for the
//! conformance suite.

use std::path::Path;
use std::process::Command;

use crate::step::{program_path, run_command};
use crate::tools::{self, GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, OPENSSL, SHELLCHECK, Tool};
use crate::{Outcome, rust_tests};

pub(crate) const TOOLS: &[Tool] = &[GO, JDK, MAVEN, MICROMAMBA, NODE, NPM, OPENSSL, SHELLCHECK];
pub(crate) const LANGUAGES: [&str; 3] = ["go", "typescript", "java"];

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
    // Continues after a failure, because the conformance suite needs the driver of each.
    let failures: Vec<String> = languages.iter().filter_map(|it| check(root, it).err()).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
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
