//! The rule that keeps `cargo xtask test` working without drivers. CI runs its tests from the full build, and would not notice.

use tenure_test_databases::DATABASES;

use super::Finding;
use super::tree::{File, Tree};
use crate::rust_tests::QUICK_PACKAGES;

const CONDITION: &str = "#[cfg(feature = \"databases\")]";
const PROGRAM_CONDITION: &str = "#[cfg(feature = \"all-tests\")]";
const PROGRAM_TESTS: &str = "crates/cli/tests/all/main.rs";
/// Drivers whose databases the tests do not install.
const OTHER_DRIVERS: [&str; 3] = ["ramcloud", "rethinkdb", "sqlite"];

/// Lines that need a driver outside a module `databases`, and other uses of that module's feature.
pub(super) fn misplaced(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.rust_files().filter(|file| is_quick(tree, &file.path)) {
        findings.extend(misplaced_lines(file).map(|number| {
            format!(
                "{}:{number}: move tests that need a driver into `mod databases`, below `{CONDITION}`",
                file.path
            )
        }));
    }
    if let Some(file) = tree.file(PROGRAM_TESTS) {
        findings.extend(unconditional_modules(&file.text).map(|line| {
            format!(
                "{PROGRAM_TESTS}: put `{PROGRAM_CONDITION}` above `{line}`, or move its tests into `lock`"
            )
        }));
    }
    findings
}

/// The lines that declare them, except for the tests of `lock` and their server.
fn unconditional_modules(text: &str) -> impl Iterator<Item = &str> {
    let pairs = text.lines().zip(text.lines().skip(1));
    let unconditional =
        pairs.filter(|(above, line)| line.starts_with("mod ") && *above != PROGRAM_CONDITION);
    unconditional.map(|(_, line)| line).filter(|line| !["mod lock;", "mod server;"].contains(line))
}

/// Whether `cargo xtask test` runs the tests of this file.
fn is_quick(tree: &Tree, path: &str) -> bool {
    let Some((directory, module)) = path.split_once("/tests/all/") else { return false };
    let member = tree.crates.iter().find(|member| member.directory == directory);
    member.is_some_and(|member| QUICK_PACKAGES.contains(&member.name.as_str()))
        && !module.split(['/', '.']).any(|name| name == "databases")
        && (directory != "crates/cli" || module.starts_with("lock/"))
}

/// Their numbers, counted from 1.
fn misplaced_lines(file: &File) -> impl Iterator<Item = usize> {
    let lines: Vec<&str> = file.text.lines().map(str::trim).collect();
    let has_condition = lines.contains(&CONDITION);
    (1..=lines.len()).filter(move |&number| {
        let (line, next) = (lines[number - 1], lines.get(number).unwrap_or(&""));
        has_url_of_driver(line)
            || (line == CONDITION && !next.starts_with("mod databases"))
            || (!has_condition && (line.contains("crate::databases") || line == "mod databases;"))
    })
}

fn has_url_of_driver(line: &str) -> bool {
    let mut drivers = DATABASES.iter().map(|database| database.name).chain(OTHER_DRIVERS);
    drivers.any(|driver| {
        // The note of a Redis key begins with `redis:`, too.
        let slashes = if driver == "sqlite" { "" } else { "//" };
        line.contains(&format!("\"{driver}:{slashes}"))
    })
}
