//! The number that decides which seeds and scenarios a commit gets.

use std::path::Path;
use std::process::Command;

use crate::step::read_output;

pub(crate) const VARIABLE: &str = "TENURE_TURN";

/// The value of [`VARIABLE`], or else the number of commits. A source archive, even in another repository, has turn 1.
pub(crate) fn current(root: &Path) -> Result<usize, String> {
    let mut git = Command::new("git");
    git.arg("--git-dir").arg(root.join(".git")).args(["rev-list", "--count", "HEAD"]);
    let given = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty());
    let Some(text) = given.or_else(|| read_output(git).ok()) else { return Ok(1) };
    text.trim().parse().map_err(|_| format!("{VARIABLE} is `{text}`, not a number"))
}
