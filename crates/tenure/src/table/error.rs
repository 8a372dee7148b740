//! Errors of writes.

use tenure_core::Revision;

use crate::error::{Error, Refusal};
use crate::internal::{Denied, Failure};

/// A row was not written, or may not have been.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The row to be created exists already.
    #[error("the row exists already (revision {}): update it, or use another key", .revision.0)]
    Exists {
        /// Its present revision.
        revision: Revision,
    },
    /// The row to be changed or deleted does not exist.
    #[error("there is no such row: check the table and the key")]
    Absent,
    /// The row has been written since that revision: read it again.
    #[error("the row was written meanwhile (revision {}): read it again", .revision.0)]
    Conflict {
        /// Its present revision.
        revision: Revision,
    },
    /// Everything else. After [`Error::Unknown`] check the row before you repeat the write. A row that may have been
    /// created is deleted in the background.
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<Failure> for WriteError {
    fn from(failure: Failure) -> Self {
        match failure.denial() {
            Some(&Denied::RowExists(revision)) => WriteError::Exists { revision },
            Some(Denied::RowAbsent) => WriteError::Absent,
            Some(&Denied::RowConflict(revision)) => WriteError::Conflict { revision },
            _ => WriteError::Other(failure.into()),
        }
    }
}

impl From<Refusal> for WriteError {
    fn from(refusal: Refusal) -> Self {
        WriteError::Other(refusal.into())
    }
}
