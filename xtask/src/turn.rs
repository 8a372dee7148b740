//! The number that decides which seeds and scenarios a commit gets.

use std::path::Path;

use crate::step::git;

pub(crate) const VARIABLE: &str = "TENURE_TURN";

/// The value of [`VARIABLE`], or else the number of commits. A source archive, even in another repository, has turn 1.
pub(crate) fn current(root: &Path) -> Result<usize, String> {
    let count_commits = || git(root, &["--git-dir=.git", "rev-list", "--count", "HEAD"]).ok();
    let given = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty());
    let Some(text) = given.or_else(count_commits) else { return Ok(1) };
    text.trim().parse().map_err(|_| format!("{VARIABLE} is `{text}`, not a number"))
}
