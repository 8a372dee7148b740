//! Limits that the protocols on a connection share.

use std::time::Duration;

/// Header fields of one request; more are rejected with 431.
pub(super) const HEADERS_MAX: usize = 100;
/// Bytes of one request's head; a longer one is rejected with 431.
pub(super) const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Time that a connection has to finish its responses after it was asked to close.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
