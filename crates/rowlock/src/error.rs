//! Errors, by what the caller does next.

use tenure_store::{OpenError, StoreError};

use crate::ids::EngineId;

/// Why something was not done, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It was not executed: try again later.
    #[error("not executed: {0}")]
    Unavailable(String),
    /// It may have been executed. Repeat the same call: it takes effect once.
    #[error("outcome unknown, it may have been executed: {0}")]
    Unknown(String),
    /// It was not executed, and a retry will not help: an invalid value, or a missing column.
    #[error("rejected: {0}")]
    Refused(String),
    /// The lock was lost; nothing was written. Stop the work under this lock.
    #[error("the lock on row {id} of {table} was lost: stop the work under this lock")]
    Lost {
        /// The table.
        table: String,
        /// The row's id.
        id: String,
    },
    /// This engine was silent for too long and was declared dead, which is final: register a new one.
    #[error("the engine {0} was declared dead, and has lost its row locks: register a new engine")]
    Dead(EngineId),
    /// The table does not fit, or is not prepared; nothing was changed.
    #[error("{table}: {why}")]
    Unfit {
        /// The table.
        table: String,
        /// The problem, and its remedy.
        why: String,
    },
    /// The database cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Unavailable(why) | StoreError::Full { why, is_unknown: false } => {
                Error::Unavailable(why)
            }
            StoreError::Unknown(why) | StoreError::Full { why, is_unknown: true } => {
                Error::Unknown(why)
            }
            StoreError::Refused(why) => Error::Refused(why),
        }
    }
}
