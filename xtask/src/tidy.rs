//! House rules that neither the compiler nor clippy checks. Each message says how to correct the finding.
//!
//! A rule is a pure function of the [`Tree`]; only [`Tree::read`] does I/O.

mod cycles;
mod database_tests;
mod dependencies;
mod drivers;
mod imports;
mod paths;
mod prose;
mod rules;
mod sleeps;
mod tree;

#[cfg(test)]
mod tests;

use std::path::Path;

use crate::{Outcome, version};
use tree::Finding;
pub(crate) use tree::Tree;

type Rule = fn(&Tree) -> Vec<Finding>;

const RULES: [(&str, Rule); 16] = [
    ("source files are short, no file is big", rules::large_files),
    ("no unfinished work", rules::unfinished_work),
    ("no clock, random numbers or I/O in core", rules::impure_core),
    ("dependencies point inwards", dependencies::forbidden_dependencies),
    ("the product depends on no test code", dependencies::dependencies_on_test_code),
    ("no long cycle of imports", cycles::long_cycles),
    ("no forbidden packages", dependencies::forbidden_packages),
    ("the code map lists every crate", prose::unlisted_crates),
    ("the code map lists every top-level folder", prose::unlisted_folders),
    ("all packages have one version", version::wrong_copies),
    ("a new format has a new version", version::format_without_version),
    ("every driver runs the conformance suite", drivers::untested_drivers),
    ("every route, event and metric is documented", prose::undocumented),
    ("pages have one title and no broken link", prose::broken_pages),
    ("`cargo xtask test` needs no driver", database_tests::misplaced),
    ("tests do not sleep", sleeps::fixed_sleeps),
];

/// Checks the working tree against every rule.
///
/// # Errors
/// If a rule is broken, with all findings, one on each line.
pub(crate) fn run(root: &Path) -> Outcome {
    let tree = Tree::read(root)?;
    let mut findings = Vec::new();
    for (name, rule) in RULES {
        findings.extend(rule(&tree).into_iter().map(|finding| format!("{finding}  [{name}]")));
    }
    if findings.is_empty() {
        println!("{} files comply with {} rules", tree.files.len(), RULES.len());
        return Ok(());
    }
    Err(findings.join("\n"))
}
