//! The version of all packages is that in `Cargo.toml`. Other package managers and the manual need copies of it, which this
//! command writes and `tidy` checks.

use std::fs;
use std::path::Path;

use crate::step::{cargo, run_command};
use crate::tidy::Tree;
use crate::{Outcome, features};

const MANIFEST: &str = "Cargo.toml";
const BEFORE_ORIGINAL: &str = "[workspace.package]\nversion = \"";
const BEFORE_NPM_VERSION: &str = "\"tenure\",\n  \"version\": \"";

const FORMATS: &str = "crates/core/src/stored/format.rs";
/// The versions that have brought a new format version, each with the highest that it knows. A line never changes.
const NEW_FORMATS: &[([u32; 3], u64)] =
    &[([0, 1, 0], 8), ([0, 2, 0], 9), ([0, 3, 0], 10), ([0, 8, 0], 11)];

/// The beginning of a path, and the text before each version in those files.
const PLACES: &[(&str, &str)] = &[
    (MANIFEST, BEFORE_ORIGINAL),
    ("clients/java/pom.xml", "\n  <version>"),
    ("clients/java/spring/pom.xml", "\n  <version>"),
    ("clients/java/src/main/", "\"tenure-java/"),
    ("clients/typescript/package.json", BEFORE_NPM_VERSION),
    ("clients/typescript/package-lock.json", BEFORE_NPM_VERSION),
    ("clients/typescript/package-lock.json", "\"tenure\",\n      \"version\": \""),
    ("python/src/", "__version__ = \""),
    ("packaging/chart/Chart.yaml", "\nversion: "),
    ("packaging/chart/Chart.yaml", "\nappVersion: "),
    ("packaging/kubernetes/", "tenure:"),
    ("packaging/doubledutch/", "tenure:"),
    ("docs/", "tenure:"),
    ("docs/", "tenure-"),
    ("docs/", "tenure-client-"),
    ("docs/program/java.md", "tenure-client:"),
    ("docs/program/java.md", "tenure-client</artifactId>\n  <version>"),
];

/// Sets the version everywhere.
///
/// # Errors
/// If it is not three numbers, or a file cannot be written.
pub(crate) fn set(root: &Path, version: &str) -> Outcome {
    if leading_version(version) != Some(version) {
        return Err(format!("`{version}` is not a version: give three numbers, such as 1.2.0"));
    }
    for file in Tree::read(root)?.files {
        let text = with_version(&file.path, &file.text, version);
        if text != file.text {
            fs::write(root.join(&file.path), text)
                .map_err(|error| format!("{}: {error}", file.path))?;
            println!("{}", file.path);
        }
    }
    run_command(cargo(root, &["update", "--quiet", "--workspace", "--offline"]))?;
    features::update_lock_file(root)
}

/// The version in `Cargo.toml`.
pub(crate) fn current(tree: &Tree) -> Option<&str> {
    versions_after(&tree.file(MANIFEST)?.text, BEFORE_ORIGINAL).next()
}

/// A rule for `tidy`: copies that differ, and places that no longer have one.
pub(crate) fn wrong_copies(tree: &Tree) -> Vec<String> {
    let version = current(tree).unwrap_or("NUMBER");
    let files = tree.files.iter();
    let different = files
        .filter(|file| with_version(&file.path, &file.text, version) != file.text)
        .map(|file| format!("{}: another version: run `cargo xtask version {version}`", file.path));
    let empty = PLACES.iter().filter(|(path, before)| {
        let mut files = tree.files.iter().filter(|file| file.path.starts_with(path));
        files.all(|file| versions_after(&file.text, before).next().is_none())
    });
    let empty = empty.map(|(path, before)| {
        format!("{path}: no version after {before:?}: correct PLACES in xtask/src/version.rs")
    });
    different.chain(empty).collect()
}

/// A rule for `tidy`: operators tell by the version whether they can go back after an upgrade.
pub(crate) fn format_without_version(tree: &Tree) -> Vec<String> {
    let numbers = tree.file(FORMATS).into_iter().flat_map(|it| it.text.split("= FormatVersion("));
    let format = numbers.filter_map(|rest| rest.split(')').next()?.parse().ok()).max();
    let finding = format!(
        "{FORMATS}: a new format version needs a new version: run `cargo xtask version NUMBER`, and add both to \
         NEW_FORMATS in xtask/src/version.rs"
    );
    let known = current(tree).and_then(|version| format_of(version, NEW_FORMATS));
    if known.is_some() && known == format { Vec::new() } else { vec![finding] }
}

/// `None` also if two lines have the same version.
fn format_of(version: &str, new_formats: &[([u32; 3], u64)]) -> Option<u64> {
    let version: Vec<u32> = version.split('.').filter_map(|part| part.parse().ok()).collect();
    let (_, format) = new_formats.iter().rfind(|(first, _)| first[..] <= version[..])?;
    new_formats.is_sorted_by(|earlier, later| earlier.0 < later.0).then_some(*format)
}

fn with_version(path: &str, text: &str, version: &str) -> String {
    let places = PLACES.iter().filter(|(beginning, _)| path.starts_with(beginning));
    places.fold(text.to_owned(), |text, (_, before)| {
        let parts = text.split(before).enumerate();
        let parts = parts.map(|(index, part)| match leading_version(part) {
            Some(old) if index > 0 => part.replacen(old, version, 1),
            _ => part.to_owned(),
        });
        parts.collect::<Vec<_>>().join(before)
    })
}

fn versions_after<'a>(text: &'a str, before: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(before).skip(1).filter_map(leading_version)
}

/// Three numbers at the start of a text. Package managers disagree on how to write anything more, such as `-rc.1`.
fn leading_version(text: &str) -> Option<&str> {
    let version = text.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
    let version = version.trim_end_matches('.');
    let is_number = |part: &str| part.parse::<u32>().is_ok_and(|number| number.to_string() == part);
    (version.split('.').count() == 3 && version.split('.').all(is_number)).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_of_tenure_are_replaced() {
        let page = "1.2.3 tenure-1.2.3.tgz tenure:1.2.3 tenure:7420 tenure-1.peers redis:1.2.3";
        let new = "1.2.3 tenure-1.10.0.tgz tenure:1.10.0 tenure:7420 tenure-1.peers redis:1.2.3";
        assert_eq!(with_version("docs/a.md", page, "1.10.0"), new);
        assert_eq!(with_version("CONTRIBUTING.md", page, "1.10.0"), page);
    }

    #[test]
    fn one_version_cannot_bring_two_formats() {
        assert_eq!(format_of("0.10.1", &[([0, 2, 0], 9), ([0, 10, 0], 10)]), Some(10));
        assert_eq!(format_of("0.2.0", &[([0, 2, 0], 9), ([0, 2, 0], 10)]), None);
    }

    #[test]
    fn invalid_version_is_rejected() {
        let empty = tempfile::tempdir().unwrap();
        for version in ["", "1.2", "v1.2.3", "1.2.3.4", "1.02.3", "1.2.3-rc.1", "1.2.3."] {
            assert!(set(empty.path(), version).unwrap_err().contains("three numbers"), "{version}");
        }
    }
}
