//! Errors of operations on resources.

use tenure_api::StatusName;
use tenure_core::Revision;

use crate::error::{Busy, Error, LossReason, Refusal};
use crate::internal::{Denied, Failure};

/// An operation could not begin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BeginError {
    /// Another session works on the resource, and did so for all the time that was waited.
    #[error("the resource is busy until another operation ends: status {0}")]
    Owned(Busy),
    /// The resource to be created exists already.
    #[error("the resource exists already (revision {}): update it, or use another ID", .revision.0)]
    Exists {
        /// Its present revision.
        revision: Revision,
    },
    /// The resource to be changed or deleted does not exist.
    #[error("the resource does not exist: check its kind and ID")]
    Absent,
    /// The operation is not possible in the resource's present status.
    #[error(
        "the resource has the status {0}, which does not allow this operation: read it again and choose another operation"
    )]
    WrongState(StatusName),
    /// The resource has been changed since that revision: read it again.
    #[error("the resource was changed meanwhile (revision {}): read it again", .revision.0)]
    Conflict {
        /// Its present revision.
        revision: Revision,
    },
    /// Everything else.
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<Failure> for BeginError {
    fn from(failure: Failure) -> Self {
        match failure.denial().cloned() {
            Some(Denied::Owned(busy)) => BeginError::Owned(busy),
            Some(Denied::WrongState(status)) => BeginError::WrongState(status),
            Some(Denied::RowExists(revision)) => BeginError::Exists { revision },
            Some(Denied::RowAbsent) => BeginError::Absent,
            Some(Denied::RowConflict(revision)) => BeginError::Conflict { revision },
            _ => BeginError::Other(failure.into()),
        }
    }
}

impl From<Refusal> for BeginError {
    fn from(refusal: Refusal) -> Self {
        BeginError::Other(refusal.into())
    }
}

/// The result of an operation could not be stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// The session has ended, and another program may continue the work. If the other system refuses old tokens, it has
    /// refused all that this program did since.
    #[error(
        "this program no longer owns the operation on the resource: {0} (stop the work; another program may continue it)"
    )]
    Lost(LossReason),
    /// Everything else. [`Error::Unknown`]: the result may have been stored. The library keeps trying to end the work
    /// as failed, which changes nothing if it was.
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<Failure> for WorkError {
    fn from(failure: Failure) -> Self {
        if let Some(_end) = failure.session_end() {
            return WorkError::Lost(LossReason::SessionEnded);
        }
        failure.loss_reason().map_or_else(|| WorkError::Other(failure.into()), WorkError::Lost)
    }
}
