//! The files and crates of the working tree, as input for the rules, and their output.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use serde_json::Value;

use crate::step::{cargo, list_files, read_output};

/// The place of a problem, and how to correct it.
pub(super) type Finding = String;

#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// Without those that git ignores.
    pub(crate) files: Vec<File>,
    pub(crate) crates: Vec<Crate>,
    /// Names of all packages that the workspace is built from, on any platform and with all features.
    pub(crate) packages: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct File {
    /// Relative to the root directory.
    pub(crate) path: String,
    pub(crate) bytes: usize,
    pub(crate) digest: u64,
    /// Empty if the file is not UTF-8.
    pub(crate) text: String,
}

#[derive(Debug, Default)]
pub(crate) struct Crate {
    pub(crate) name: String,
    /// Relative to the root directory.
    pub(crate) directory: String,
    /// Without those that only tests need.
    pub(crate) dependencies: Vec<String>,
    pub(crate) test_dependencies: Vec<String>,
}

impl Tree {
    /// # Errors
    /// If git or cargo fails, or a file cannot be read.
    pub(crate) fn read(root: &Path) -> Result<Self, String> {
        Ok(Self { packages: packages(root)?, ..Self::read_without_packages(root)? })
    }

    /// Needs no download.
    pub(crate) fn read_without_packages(root: &Path) -> Result<Self, String> {
        Ok(Self { files: files(root)?, crates: crates(root)?, packages: BTreeSet::new() })
    }

    pub(crate) fn file(&self, path: &str) -> Option<&File> {
        self.files.iter().find(|file| file.path == path)
    }

    pub(crate) fn rust_files(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.path.ends_with(".rs"))
    }

    /// All Markdown files.
    pub(crate) fn pages(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.path.ends_with(".md"))
    }
}

fn files(root: &Path) -> Result<Vec<File>, String> {
    list_files(root)?
        .iter()
        .map(|path| {
            let content =
                std::fs::read(root.join(path)).map_err(|error| format!("{path}: {error}"))?;
            Ok(File {
                path: path.to_owned(),
                bytes: content.len(),
                digest: BuildHasherDefault::<DefaultHasher>::new().hash_one(&content),
                text: String::from_utf8(content).unwrap_or_default(),
            })
        })
        .collect()
}

fn crates(root: &Path) -> Result<Vec<Crate>, String> {
    let text = read_output(cargo(root, &["metadata", "--no-deps", "--format-version", "1"]))?;
    let metadata: Value =
        serde_json::from_str(&text).map_err(|error| format!("cargo metadata: {error}"))?;
    let packages = metadata["packages"].as_array().cloned().unwrap_or_default();
    Ok(packages.iter().map(|package| parse_crate(package, root)).collect())
}

/// Uses `cargo tree`, because `Cargo.lock` also lists packages that no enabled feature requires.
fn packages(root: &Path) -> Result<BTreeSet<String>, String> {
    let all =
        ["tree", "--workspace", "--all-features", "--target", "all", "--edges", "normal,build"];
    let names_only = ["--prefix", "none", "--format", "{p}"];
    let text = read_output(cargo(root, &[all.as_slice(), names_only.as_slice()].concat()))?;
    Ok(text.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect())
}

fn parse_crate(package: &Value, root: &Path) -> Crate {
    let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
    let directory = manifest.parent().and_then(|directory| directory.strip_prefix(root).ok());
    let dependencies = |of_tests: bool| {
        let all = package["dependencies"].as_array().into_iter().flatten();
        let chosen = all.filter(|dependency| (dependency["kind"] == "dev") == of_tests);
        chosen.filter_map(|dependency| dependency["name"].as_str().map(str::to_owned)).collect()
    };
    Crate {
        name: package["name"].as_str().unwrap_or_default().to_owned(),
        directory: directory.unwrap_or(Path::new("")).to_string_lossy().into_owned(),
        dependencies: dependencies(false),
        test_dependencies: dependencies(true),
    }
}
