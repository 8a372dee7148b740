//! The sums of `docs/design/time-budget.md`.

use std::time::Duration;

use tenure_core::budget::{LATE, LATE_IF_SLOW, OVERDUE_DELAY_MAX, PEER_LATE, SPARE, STALL_MAX};
use tenure_store::{LIBRARY_SILENCE_MAX, PING_WAIT};

const PAGE: &str = include_str!("../../../../docs/design/time-budget.md");
/// What the page assumes of new connections and the repeated request, and of an election.
const RECONNECT: Duration = Duration::from_millis(1_200);
const ELECTION: Duration = Duration::from_secs(2);

#[test]
fn each_recovery_fits_into_the_spare_time() {
    for (row, time) in [
        ("stall or restart", STALL_MAX + OVERDUE_DELAY_MAX + RECONNECT),
        ("client to server", LATE + RECONNECT),
        ("node to node", PEER_LATE + RECONNECT + ELECTION + OVERDUE_DELAY_MAX),
        ("server to database", LATE + PING_WAIT + RECONNECT),
        ("the same, for a call that may be slow", LATE_IF_SLOW + PING_WAIT + RECONNECT),
        ("the same, behind a silent batch", 2 * (LATE + PING_WAIT) + RECONNECT),
        ("server to Cassandra", LIBRARY_SILENCE_MAX + RECONNECT),
        ("**a holder has to spare**", SPARE),
    ] {
        assert!(time <= SPARE, "{row}: {time:?}");
        let line = PAGE.lines().find(|line| line.starts_with(&format!("| {row} |"))).unwrap();
        assert!(line.ends_with(&format!("| {:.1} s |", time.as_secs_f64())), "{time:?}: {line}");
    }
}
