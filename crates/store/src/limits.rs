//! Limits of size and time that hold for every database.

use std::time::Duration;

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

/// How long [`check_connections`](crate::Store::check_connections) waits for a ping, besides the time of a new connection.
pub const PING_WAIT: Duration = Duration::from_secs(1);
/// How long a client library that checks its connections by itself keeps a silent one, with the default `timeout`.
pub const LIBRARY_SILENCE_MAX: Duration = Duration::from_millis(4_500);

/// Refuses a value or message above the limit before it is sent.
pub(crate) fn check_size(value: Option<&Bytes>, bytes_max: usize) -> Result<(), StoreError> {
    match value.map(Bytes::len) {
        Some(bytes) if bytes > bytes_max => Err(StoreError::Refused(format!(
            "the value has {bytes} bytes, but must have at most {bytes_max}"
        ))),
        _ => Ok(()),
    }
}
