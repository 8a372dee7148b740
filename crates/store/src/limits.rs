//! Size limits that hold for every database.

use bytes::Bytes;

use crate::error::StoreError;

/// Largest key in bytes: the name of a lock, and the prefix that the caller puts before it.
pub const KEY_BYTES_MAX: usize = 640;
/// Largest value in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Most bytes of all values in one batch of writes.
pub const BATCH_BYTES_MAX: usize = 256 * 1024;
/// Most rows of one page.
pub const PAGE_ROWS_MAX: usize = 1_000;
/// Largest message of a topic in bytes.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Refuses a value or message above the limit before it is sent.
pub(crate) fn check_size(value: Option<&Bytes>, bytes_max: usize) -> Result<(), StoreError> {
    match value.map(Bytes::len) {
        Some(bytes) if bytes > bytes_max => Err(StoreError::Refused(format!(
            "the value has {bytes} bytes, but must have at most {bytes_max}"
        ))),
        _ => Ok(()),
    }
}
