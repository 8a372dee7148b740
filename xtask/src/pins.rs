//! The versions of Python packages that the checks install. `.ci/pin` writes them.

use std::path::Path;
use std::process::Command;

use crate::step::root;

pub(crate) const FILE: &str = ".ci/constraints.txt";
pub(crate) const TEXT: &str = include_str!("../../.ci/constraints.txt");

/// Constrains each pip that this command or its children run, also where pip installs the tools to build a package.
pub(crate) fn apply(command: &mut Command) {
    let url = file_url(&root().join(FILE));
    command.env("PIP_CONSTRAINT", &url).env("PIP_BUILD_CONSTRAINT", &url);
}

/// The lines of `pip freeze` that are not among the pins.
pub(crate) fn unpinned<'a>(frozen: &'a str, pins: &str) -> Vec<&'a str> {
    let normalize = |line: &str| line.to_lowercase().replace(['_', '.'], "-");
    let pinned =
        Vec::from_iter(pins.lines().flat_map(|line| line.split(' ').next()).map(normalize));
    frozen.lines().filter(|line| !pinned.contains(&normalize(line))).collect()
}

/// pip would split a path at its spaces.
fn file_url(path: &Path) -> String {
    format!("file://{}", path.display()).replace('%', "%25").replace(' ', "%20")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn package_is_pinned_only_with_its_version_in_any_spelling() {
        let pins = "# ruff==1\noslo-log==8.2 ; python_full_version < '3.11'\npytest-xdist==3.9\n";
        let frozen = "Oslo.Log==8.2\npytest_xdist==3.9\npytest-xdist==3\nruff==1\n";
        assert_eq!(unpinned(frozen, pins), ["pytest-xdist==3", "ruff==1"]);
    }

    #[test]
    fn url_has_no_spaces() {
        assert_eq!(file_url(Path::new("/a b/100%")), "file:///a%20b/100%25");
    }
}
