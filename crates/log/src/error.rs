//! Why a log was not opened.

use std::io;
use std::path::{Path, PathBuf};

use tenure_core::{BadSnapshot, FormatVersion};

/// Why a log was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the directory: exit status 66.
    #[error("another process uses {}: stop it, or connect to it if it is a server", dir.display())]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// An acknowledged record cannot be read: exit status 65.
    #[error("{} is corrupt at byte {offset}: {why}", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The offset in bytes.
        offset: u64,
        /// What is wrong.
        why: String,
    },
    /// A file was not written by this log: exit status 65.
    #[error("{} does not belong in this data directory: {why}", file.display())]
    Foreign {
        /// The file.
        file: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The data or the cluster has a format version that this program does not know: exit status 65.
    #[error(
        "{what} has format version {found}, and this program knows only up to {known}: install a newer version of Tenure"
    )]
    NewerFormat {
        /// The path of the data, or the cluster.
        what: String,
        /// Its format version.
        found: FormatVersion,
        /// The highest that this program knows.
        known: FormatVersion,
    },
    /// A restore into the directory was interrupted: exit status 65.
    #[error("a restore into {} did not finish: run `tenure cluster restore` again", dir.display())]
    UnfinishedRestore {
        /// The directory.
        dir: PathBuf,
    },
    /// The configuration does not fit the data: exit status 64.
    #[error("{}: {why}", dir.display())]
    Cluster {
        /// The directory.
        dir: PathBuf,
        /// The conflict, and what to do.
        why: String,
    },
    /// An operation of the system failed.
    #[error("cannot {what} {}: {error}", path.display())]
    Io {
        /// The operation.
        what: &'static str,
        /// The path.
        path: PathBuf,
        /// The error.
        error: io::Error,
    },
}

impl OpenError {
    /// The error for a snapshot or backup that a later program wrote.
    pub(crate) fn newer_snapshot(file: &Path, error: &BadSnapshot) -> Option<Self> {
        let BadSnapshot::Version { found } = *error else { return None };
        check_format(file, FormatVersion::new(found.into()), FormatVersion::LATEST).err()
    }
}

/// Rejects data with a higher format version than the `known` one.
pub(crate) fn check_format(
    path: &Path,
    found: FormatVersion,
    known: FormatVersion,
) -> Result<(), OpenError> {
    if found <= known {
        return Ok(());
    }
    Err(OpenError::NewerFormat { what: path.display().to_string(), found, known })
}
