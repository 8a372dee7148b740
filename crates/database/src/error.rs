//! Why a database could not be opened, or a call of it has failed.

use tenure_core::FormatVersion;
use tenure_store::StoreError;
use tokio::sync::oneshot::error::RecvError;

/// Why a database could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The database does not respond, or rejects a request.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A later program has raised the format version. Nothing was changed.
    #[error(
        "the database has format version {found}, and this program reads up to {}: upgrade Tenure on this machine",
        FormatVersion::LATEST
    )]
    NewerFormat {
        /// The version of the database.
        found: FormatVersion,
    },
    /// The database has a format version whose programs would not notice a raise. Nothing was changed.
    #[error(
        "the database has the format of Tenure 0.1.0: stop all programs before 0.3.0 that use it, and then start \
         `tenure serve` over it once with --format-version {}",
        FormatVersion::OLDEST_WRITTEN
    )]
    OlderFormat,
    /// The records in the database were not written by Tenure. Nothing was changed.
    #[error(
        "the database contains records that this version of Tenure cannot read: {why}; check \
         the URL, or use an empty database"
    )]
    Foreign {
        /// What is wrong.
        why: String,
    },
}

/// Why a call that passes the dispatcher has failed.
#[derive(Clone, Debug)]
pub(crate) enum CallError {
    /// The dispatcher had no room, and has not sent the call. That says nothing about the health of the database.
    Overloaded,
    /// A write was late, and either it or its copy may have been executed. That says nothing about the database either.
    SentTwice,
    Store(StoreError),
}

impl CallError {
    /// Whether the call may have been executed.
    pub(crate) fn is_unknown(&self) -> bool {
        match self {
            CallError::Overloaded => false,
            CallError::SentTwice => true,
            CallError::Store(error) => error.is_unknown(),
        }
    }
}

impl From<StoreError> for CallError {
    fn from(error: StoreError) -> Self {
        CallError::Store(error)
    }
}

impl From<RecvError> for CallError {
    fn from(_: RecvError) -> Self {
        call_dropped().into()
    }
}

/// The runtime has dropped the task of a call, or the driver has panicked.
pub(crate) fn call_dropped() -> StoreError {
    StoreError::Unknown("Tenure stopped waiting before the database responded".into())
}

impl From<CallError> for OpenError {
    fn from(error: CallError) -> Self {
        OpenError::Store(match error {
            CallError::Overloaded => {
                StoreError::Unavailable("too many requests wait for it; try again".into())
            }
            CallError::SentTwice => StoreError::Unknown("it was late, and was sent twice".into()),
            CallError::Store(error) => error,
        })
    }
}
