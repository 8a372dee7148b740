//! The rule against fixed sleeps in tests. A test that sleeps is slow on a fast machine and fails on a busy one.

use super::Finding;
use super::rules::{is_test, lines_without_tests};
use super::tree::{File, Tree};

/// Names of the function with which a suite polls for a condition.
const POLLING_FUNCTIONS: [&str; 2] = ["eventually", "wait_until"];
/// Beginnings of a comment that allows the sleep below it.
const EXCEPTIONS: [&str; 2] = ["Real time: ", "Paused clock"];
/// Part of the attribute of a test on tokio's paused clock.
const PAUSED_CLOCK: &str = "start_paused = true";

/// Sleeps on the real clock in Rust and Python tests, unless they poll or a comment gives the reason.
pub(super) fn fixed_sleeps(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in &tree.files {
        let Some(first) = first_test_line(file) else { continue };
        let lines: Vec<&str> = file.text.lines().collect();
        for (index, line) in lines.iter().enumerate().skip(first) {
            if is_sleep(line, file) && !is_allowed(line, &lines[..index]) {
                findings.push(format!(
                    "{}:{}: wait for an event, pause the clock, or poll in a function `eventually`; if real time \
                     must pass, write the comment `Real time: REASON.` above",
                    file.path,
                    index + 1
                ));
            }
        }
    }
    findings
}

/// The index of the line at which the tests of a file begin.
fn first_test_line(file: &File) -> Option<usize> {
    match file.path.rsplit_once('.')?.1 {
        "rs" | "py" if is_test(&file.path) => Some(0),
        "rs" => Some(lines_without_tests(&file.text)),
        _ => None,
    }
}

fn is_sleep(line: &str, file: &File) -> bool {
    if comment(line).is_some() || function_name(line).is_some() {
        return false;
    }
    let calls = ["sleep(", "sleep_until("].into_iter().flat_map(|call| line.match_indices(call));
    calls.map(|(at, _)| line.split_at(at)).any(|(before, call)| {
        let is_other_name = before.ends_with(|c: char| c.is_alphanumeric() || c == '_');
        // In Rust, a method sleeps on the clock of a runtime that the test has chosen.
        let is_method = before.ends_with('.') && file.path.ends_with(".rs");
        !is_other_name && !is_method && !call.starts_with("sleep(0)")
    })
}

fn is_allowed(line: &str, above: &[&str]) -> bool {
    let mut comments = above.iter().rev().map_while(|line| comment(line));
    if comments.any(|text| EXCEPTIONS.iter().any(|exception| text.starts_with(exception))) {
        return true;
    }
    // The function around the line is the last one that is indented less.
    let is_around =
        |other: &&str| function_name(other).is_some() && indentation(other) < indentation(line);
    let Some(function) = above.iter().rposition(is_around) else { return false };
    let mut attributes =
        above[..function].iter().rev().take_while(|line| line.trim_start().starts_with("#["));
    function_name(above[function]).is_some_and(|name| POLLING_FUNCTIONS.contains(&name))
        || attributes.any(|attribute| attribute.contains(PAUSED_CLOCK))
}

/// The text of a line that is a comment in Rust or Python.
fn comment(line: &str) -> Option<&str> {
    let line = line.trim_start();
    line.strip_prefix("//").or_else(|| line.strip_prefix("# ")).map(str::trim_start)
}

/// The name of the function that a line defines.
fn function_name(line: &str) -> Option<&str> {
    let mut words =
        line.split_whitespace().skip_while(|word| word.starts_with("pub") || *word == "async");
    words.next().filter(|keyword| ["fn", "def"].contains(keyword))?;
    words.next()?.split(['(', '<', '[']).next()
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}
