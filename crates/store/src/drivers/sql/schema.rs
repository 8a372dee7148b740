//! The version of the tables, and the id by which cursors refer to them.

use crate::error::{OpenError, StoreError};
use crate::url::StoreUrl;

/// The version of the tables. Tables of another version are not modified.
pub(crate) const VERSION: &str = "1";

/// Rejects tables of another version. `None`: there are no tables yet.
pub(crate) fn check_version(url: &StoreUrl, version: Option<&str>) -> Result<(), OpenError> {
    match version {
        None | Some(VERSION) => Ok(()),
        Some(other) => Err(unfit(
            url,
            format!(
                "its tables have version {other}, but this program needs {VERSION}: use \
                 the version of Tenure that created them, or another database"
            ),
        )),
    }
}

pub(crate) fn unfit(url: &StoreUrl, why: impl Into<String>) -> OpenError {
    OpenError::Unfit { url: url.to_string(), why: why.into() }
}

/// A random id for new tables.
pub(crate) fn new_id() -> Result<String, StoreError> {
    let mut random = [0; 8];
    let unavailable = |error| {
        StoreError::Unavailable(format!(
            "cannot get random numbers from the operating system: {error}"
        ))
    };
    getrandom::fill(&mut random).map_err(unavailable)?;
    Ok(format!("{:016x}", u64::from_be_bytes(random)))
}

/// Logs that the tables for locks were just created in a database that has `tenure_engines`, the table of row locks.
/// Both in one database work, but more often `TENURE_URL` was meant for `tenure rowlock`.
pub(crate) fn warn_beside_row_locks(url: &StoreUrl) {
    let notice = format!(
        "created the tables for locks in {url}, which had only row locks; clients of a server elsewhere do not see \
         these locks. If TENURE_URL was meant for `tenure rowlock`, set TENURE_ROWLOCK_URL instead"
    );
    tracing::warn!(event = "tables_beside_row_locks", notice);
}
