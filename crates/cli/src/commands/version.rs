//! `tenure version`: which release this is.

use clap::Args;
use serde::Serialize;
use tenure_core::FormatVersion;

use crate::arguments::Global;
use crate::build_info::{COMMIT, VERSION};
use crate::failure::Failure;
use crate::output::Output;

/// Print the version, the commit and the highest format version
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  tenure version --json")]
pub(crate) struct VersionArgs {}

/// What `--json` prints.
#[derive(Serialize)]
struct Version {
    version: &'static str,
    commit: &'static str,
    format_version_max: FormatVersion,
}

/// Prints it.
pub(crate) fn run(global: &Global) -> Result<(), Failure> {
    let out = Output::new(global.json, global.quiet, global.verbose);
    if out.json {
        return out.json(&Version {
            version: VERSION,
            commit: COMMIT,
            format_version_max: FormatVersion::LATEST,
        });
    }
    out.line(&format!(
        "tenure {VERSION} (commit {COMMIT}, format version {})",
        FormatVersion::LATEST
    ))
}
