//! Rules for source files.

use super::Finding;
use super::tree::{File, Tree};

/// Limit for a source file, without its tests.
const LINES_MAX: usize = 600;
/// Limit for any file except `Cargo.lock`.
const FILE_BYTES_MAX: usize = 256 * 1024;
/// Split, so that this file does not contain them.
const UNFINISHED_MARKS: [&str; 4] =
    [concat!("FIX", "ME"), concat!("TO", "DO"), concat!("XX", "X:"), concat!("#[ign", "ore")];
/// Code that `core` must not contain, because its results depend only on its arguments.
const IMPURE_CODE: [&str; 9] = [
    "std::time::Instant",
    "std::time::SystemTime",
    "SystemTime::now",
    "Instant::now",
    "std::fs",
    "std::net",
    "std::thread",
    "std::env",
    "async fn",
];

/// Source files with too many lines, and other files that are too big for version control.
pub(super) fn large_files(tree: &Tree) -> Vec<Finding> {
    [long_files(tree), big_files(tree)].concat()
}

fn long_files(tree: &Tree) -> Vec<Finding> {
    let code = tree.rust_files().filter(|file| !is_test(&file.path));
    let long = code
        .map(|file| (file, lines_without_tests(&file.text)))
        .filter(|(_, lines)| *lines > LINES_MAX);
    long.map(|(file, lines)| {
        format!("{}: {lines} lines, at most {LINES_MAX}: split it into a directory of modules, each with one job", file.path)
    })
    .collect()
}

fn big_files(tree: &Tree) -> Vec<Finding> {
    let big =
        tree.files.iter().filter(|file| file.bytes > FILE_BYTES_MAX && file.path != "Cargo.lock");
    big.map(|file| {
        format!(
            "{}: {} bytes, at most {FILE_BYTES_MAX}: generate it, or store it elsewhere",
            file.path, file.bytes
        )
    })
    .collect()
}

/// Notes about unfinished work, and tests that are skipped.
pub(super) fn unfinished_work(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in
        tree.files.iter().filter(|file| file.path.ends_with(".rs") || file.path.ends_with(".toml"))
    {
        for (line, mark) in find_marks(file, &UNFINISHED_MARKS) {
            findings.push(format!(
                "{}:{line}: `{mark}`: do it now, or write an issue and delete the mark",
                file.path
            ));
        }
    }
    findings
}

pub(super) fn impure_core(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.rust_files().filter(|file| file.path.starts_with("crates/core/src/")) {
        for (line, mark) in find_marks(file, &IMPURE_CODE) {
            findings.push(format!(
                "{}:{line}: `{mark}`: `core` takes time, random numbers and identity as arguments",
                file.path
            ));
        }
    }
    findings
}

/// Each mark with its line, counted from 1.
fn find_marks<'a>(
    file: &'a File,
    marks: &'a [&'static str],
) -> impl Iterator<Item = (usize, &'static str)> + 'a {
    let lines = file.text.lines().enumerate();
    lines.flat_map(move |(index, line)| {
        let found = marks.iter().filter(move |mark| line.contains(**mark));
        found.map(move |mark| (index + 1, *mark))
    })
}

pub(super) fn is_test(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("/tests.rs")
}

/// Lines before the test module at the end of a file.
pub(super) fn lines_without_tests(text: &str) -> usize {
    let lines: Vec<&str> = text.lines().collect();
    let is_for_tests = |line: &str| line == "#[cfg(test)]" || line.starts_with("#[cfg(all(test,");
    let tests = lines.windows(2).position(|pair| is_for_tests(pair[0]) && pair[1].ends_with('{'));
    tests.unwrap_or(lines.len())
}
