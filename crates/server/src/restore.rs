//! Restores and checks backups, without a server.

use std::path::Path;

use tenure_log::{Backup, RestoreError, Restored};
use tenure_store::redaction::without_passwords;

use crate::serve::{Exit, StartError};

/// Why a backup was not restored, or is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{}", without_passwords(&.0.to_string()))]
pub struct RestoreFailed(#[from] RestoreError);

impl RestoreFailed {
    /// The exit status, for scripts.
    pub fn exit(self) -> Exit {
        match self.0 {
            RestoreError::NoBackup { .. } | RestoreError::EmptyNode { .. } => Exit::Data,
            RestoreError::Unread { .. }
            | RestoreError::Occupied { .. }
            | RestoreError::Epoch { .. } => Exit::Usage,
            RestoreError::Directory(error) => StartError::from(error).exit(),
        }
    }
}

/// Creates the data directory of a new single node from a backup; see [`tenure_log::restore`]. The file `-` is
/// standard input.
pub fn restore(file: &Path, data: &Path, epoch: Option<u64>) -> Result<Restored, RestoreFailed> {
    if file.as_os_str() == "-" {
        return Ok(tenure_log::restore_input(data, epoch)?);
    }
    Ok(tenure_log::restore(file, data, epoch)?)
}

/// Checks that a file is a complete backup.
pub fn check_backup(file: &Path) -> Result<(), RestoreFailed> {
    Ok(Backup::check(file)?)
}
