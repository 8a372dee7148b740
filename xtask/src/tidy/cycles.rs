//! The rule against long cycles of imports. The files of a cycle can only be understood together.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::imports::{self, Imports};
use super::rules::{is_test, lines_without_tests};
use super::tree::Tree;

const CYCLE_FILES_MAX: usize = 5;

/// Sets of too many files, each of which imports all the others, directly or not.
pub(super) fn long_cycles(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in &tree.crates {
        let directory = format!("{}/src/", member.directory);
        let imports = imports::find(sources(tree, &directory));
        for cycle in cycles(&imports).iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX) {
            findings.push(format!(
                "{directory}: {} files import each other, at most {CYCLE_FILES_MAX}: move what they share into a file \
                 that imports none of them:\n{}",
                cycle.len(),
                describe(cycle, &imports)
            ));
        }
    }
    findings
}

/// The files of a directory, each with its path in it, and its text without tests.
fn sources<'a>(tree: &'a Tree, directory: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    tree.rust_files().filter(|file| !is_test(&file.path)).filter_map(move |file| {
        let lines = file.text.split_inclusive('\n').take(lines_without_tests(&file.text));
        Some((file.path.strip_prefix(directory)?, &file.text[..lines.map(str::len).sum()]))
    })
}

/// The strongly connected components.
fn cycles<'a>(imports: &Imports<'a>) -> BTreeSet<BTreeSet<&'a str>> {
    let reached: BTreeMap<_, _> =
        imports.keys().map(|file| (*file, reachable(file, imports))).collect();
    let cycle_of =
        |file| reached[file].iter().copied().filter(|to| reached[to].contains(file)).collect();
    reached.keys().copied().map(cycle_of).collect()
}

fn reachable<'a>(start: &'a str, imports: &Imports<'a>) -> BTreeSet<&'a str> {
    let (mut found, mut open) = (BTreeSet::new(), vec![start]);
    while let Some(file) = open.pop() {
        open.extend(imports[file].keys().filter(|imported| found.insert(**imported)));
    }
    found
}

/// A line for each import within a cycle, with the names that it takes.
fn describe(cycle: &BTreeSet<&str>, imports: &Imports<'_>) -> String {
    let mut lines = Vec::new();
    for file in cycle {
        for (from, names) in imports[file].iter().filter(|(from, _)| cycle.contains(*from)) {
            lines.push(format!("  {file} -> {from}: {}", Vec::from_iter(names.clone()).join(", ")));
        }
    }
    lines.join("\n")
}
