//! Which files can change the result of a job.

use std::collections::BTreeSet;
use std::path::Path;

use crate::step::git;
use crate::tidy::Tree;

/// The inputs of every job: how it is built and run, and files that tests in several folders read.
const SHARED: [&str; 11] = [
    ".cargo",
    ".ci",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "clippy.toml",
    "python/pyproject.toml",
    "xtask",
    "crates/server/src/fuzz.rs",
    "testing/conformance/lease",
];

#[derive(Default)]
pub(super) struct Inputs {
    /// Files and whole directories.
    paths: Vec<String>,
    /// The directories of crates, whose tests do not count.
    crates: BTreeSet<String>,
    /// The names of pages, without directory and extension.
    pages: BTreeSet<String>,
}

impl Inputs {
    /// Each word of `sources` is the name of a crate that the job runs, or a path with its tests; `.` is all files.
    /// Adds the crates that these depend on, and each page whose file name stands in the tests. A design page
    /// counts only as a source, because many comments name one.
    pub(super) fn of(tree: &Tree, sources: &str) -> Self {
        let (mut inputs, mut names) = (Inputs::default(), Vec::from_iter(sources.split(' ')));
        inputs.paths.extend(names.iter().map(|path| path.trim_end_matches('.').to_owned()));
        let tests =
            tree.files.iter().filter(|it| inputs.contains(&it.path) && !it.path.ends_with(".md"));
        inputs.pages = tests.flat_map(|file| page_names(&file.text)).map(str::to_owned).collect();
        for tested in tree.crates.iter().filter(|it| inputs.contains(&it.directory)) {
            names.extend(tested.test_dependencies.iter().chain([&tested.name]).map(String::as_str));
        }
        while let Some(name) = names.pop() {
            let Some(member) = tree.crates.iter().find(|it| it.name == name) else { continue };
            if inputs.crates.insert(member.directory.clone()) {
                names.extend(member.dependencies.iter().map(String::as_str));
            }
        }
        inputs.paths.extend(SHARED.map(str::to_owned));
        inputs
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        let is_in = |directory: &String| Path::new(path).starts_with(directory);
        self.paths.iter().any(is_in)
            || self.crates.iter().any(is_in) && !path.contains("/tests/")
            || !path.starts_with("docs/design/")
                && page_names(path).any(|name| self.pages.contains(name))
    }
}

/// The files that the working tree has added, changed or deleted since it branched off from a commit.
pub(super) fn changed_since(root: &Path, commit: &str) -> Result<Vec<String>, String> {
    let listed =
        git(root, &["diff", "-z", "--name-only", "--no-renames", "--merge-base", commit, "--"])?
            + &git(root, &["ls-files", "-z", "--others", "--exclude-standard"])?;
    Ok(listed.split_terminator('\0').map(str::to_owned).collect())
}

/// The word before each `.md`.
fn page_names(text: &str) -> impl Iterator<Item = &str> {
    let before = text.match_indices(".md").map(|(end, _)| &text[..end]);
    before.filter_map(|text| text.rsplit(|it: char| !it.is_alphanumeric() && it != '-').next())
}
