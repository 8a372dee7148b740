//! All durations of the dispatcher. `docs/design/time-budget.md` adds up those that a renewal can meet.

use std::time::Duration;

use tenure_core::budget::{LATE, LATE_IF_SLOW};
use tenure_store::PING_WAIT;

/// A request that has waited this long for its turn or its row is refused. Its client no longer waits either.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);

/// Requests wait for the end of a call until it is this old. Over a slow database, a second call gains more than a larger batch.
pub(super) const BATCH_DELAY_MAX: Duration = Duration::from_millis(20);

/// The keep-alives of a [round](crate::delays::Round) arrive one by one. They wait this long for each other.
pub(super) const GATHERING_TIME: Duration = Duration::from_millis(20);

/// The first pause of a write whose row is locked. Usually another coordinator has locked it, until the end of one commit.
pub(super) const ROW_PAUSE_MIN: Duration = Duration::from_micros(500);
/// The pause doubles up to this, so that a row that stays locked costs few calls.
pub(super) const ROW_PAUSE_MAX: Duration = Duration::from_millis(256);

/// After a call that took this long, the next may well take longer than [`LATE`], because it can wait for several commits.
pub(super) const SLOW: Duration = Duration::from_millis(250);

/// Other late calls wait this long for the result of a copy. The copy may be silent itself, or wait for a row.
pub(super) const COPY_TIME_MAX: Duration = LATE.saturating_mul(2);

/// When a call first has the connections checked. The check is repeated after each [`LATE`].
pub(super) fn late_after(may_be_slow: bool) -> Duration {
    if may_be_slow { LATE_IF_SLOW } else { LATE }
}

/// How long a batch keeps the next one waiting, if the database commits in turn. By then, silent connections are out of use.
pub(super) fn turn_time_max(has_slow_commits: bool) -> Duration {
    late_after(has_slow_commits) + PING_WAIT
}
