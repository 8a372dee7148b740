//! Time limits that all kinds of connections share.

use std::time::Duration;

/// How long a response may take, beyond its requested delay. A live server on a log responds within five seconds.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(6);
/// Longest time that a server holds one request: below the timeouts of common load balancers.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(25);
