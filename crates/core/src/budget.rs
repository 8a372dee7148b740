//! The time budget: what a holder has to spare, and what each layer may use of it after one fault.
//!
//! `docs/design/time-budget.md` has the sums. A test of `tenure-database`, which also knows the limits of the drivers,
//! checks them.

use std::time::Duration;

/// The TTL of a session, unless its client chooses one.
pub const SESSION_TTL_DEFAULT: Duration = Duration::from_secs(15);
/// How long a keep-alive of such a session may take before its holder is told to stop.
pub const SPARE: Duration = Duration::from_millis(5_900);
/// The longest stall of a link, server or database that costs no lock.
pub const STALL_MAX: Duration = Duration::from_secs(4);
/// After this time without a response, a request is late, and its sender tries another connection.
pub const LATE: Duration = Duration::from_secs(1);
/// The same for a database call that may be slow for a good reason. It is longer than a commit of 3 s.
pub const LATE_IF_SLOW: Duration = Duration::from_millis(3_500);
/// After this time without a message from another node, a node tries a new connection to it.
pub const PEER_LATE: Duration = LATE.saturating_mul(2);
/// The longest pause before a client repeats a renewal that is overdue.
pub const OVERDUE_DELAY_MAX: Duration = Duration::from_millis(500);

/// The longest grace, unless the user sets one.
const GRACE_DEFAULT_MAX: Duration = Duration::from_secs(5);

/// How long before the end of a TTL its holder is told to stop, unless the user sets that.
pub fn default_grace(ttl: Duration) -> Duration {
    (ttl / 4).min(GRACE_DEFAULT_MAX)
}
