//! Limits that the protocols on a connection share.

use std::time::Duration;

/// Header fields of one request; more are rejected with 431.
pub(super) const HEADERS_MAX: usize = 100;
/// Bytes of one request's head; a longer one is rejected with 431.
pub(super) const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Time that a connection has to finish its responses after it was asked to close.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests in one message of a WebSocket, and in progress on it, besides essential ones. A program may wait for
/// thousands of locks.
pub(super) const WEBSOCKET_REQUESTS_MAX: usize = 16_384;
/// Requests in progress on one HTTP/2 connection, besides essential ones.
pub(super) const HTTP2_REQUESTS_MAX: usize = 4_096;
/// Streams of one HTTP/2 connection. A client that has used all sends nothing more, so there are further ones for renewals.
pub(super) const HTTP2_STREAMS_MAX: u32 = HTTP2_REQUESTS_MAX as u32 + 256;
