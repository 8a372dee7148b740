//! Limits that plain requests and the WebSocket share.

use std::time::Duration;

/// The largest response.
pub(super) const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The interval of pings on connections that carry many calls.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(5);
