//! Why a database could not be opened.

use tenure_core::FormatVersion;
use tenure_store::StoreError;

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
