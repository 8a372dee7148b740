//! What is checked over a database: "One fault", repeated tokens, the order of each lock's changes, and skipped ids.

use tenure_torture::history::{Answer, DatabaseLimits, Event, Holder, Operation};

use crate::written::{Written, acquire, at, granted, lock_change, written};

fn over_database() -> Written {
    written().event(0, Event::Database(DatabaseLimits::default()))
}

impl Written {
    fn fault(self, began: u64, ended: u64, is_single: bool) -> Self {
        let fault = Event::Fault { what: "any".into() };
        self.event(began, fault).event(ended, Event::Repaired { is_single })
    }

    fn holder_stopped(self, millis: u64) -> Self {
        self.event(
            millis,
            Event::HolderStopped { lock: "held".into(), only_node: Some(1), why: "late".into() },
        )
    }

    fn new_lock(self, asked: u64, ended: u64, error: Option<&str>) -> Self {
        let error = error.map(str::to_owned);
        self.event(ended, Event::NewLock { node: 1, asked: at(asked), error })
    }
}

#[test]
fn stopped_holder_is_found_unless_a_greater_fault_explains_it() {
    let short = || over_database().fault(1_000, 5_000, true);
    assert_eq!(short().holder_stopped(9_000).breaks(), ["One fault"]);
    assert_eq!(short().fault(15_000, 16_000, true).holder_stopped(19_000).breaks(), ["One fault"]);
    short().fault(14_000, 16_000, true).holder_stopped(19_000).passes();
    over_database().fault(1_000, 5_100, true).holder_stopped(9_000).passes();

    let several = || over_database().fault(1_000, 2_000, false);
    several().holder_stopped(16_000).passes();
    assert_eq!(several().holder_stopped(18_000).breaks(), ["One fault"]);
}

#[test]
fn pause_of_a_node_explains_only_the_stops_of_its_own_holders() {
    let paused = |node| written().fault(1_000, 1_000, true).event(1_000, Event::Paused { node });
    paused(1).holder_stopped(9_000).passes();
    assert_eq!(paused(1).holder_stopped(20_000).breaks(), ["One fault"]);
    assert_eq!(paused(2).holder_stopped(9_000).breaks(), ["One fault"]);
}

#[test]
fn new_lock_must_come_within_seven_seconds_of_the_fault() {
    let short = || over_database().fault(1_000, 5_000, true);
    short().new_lock(900, 11_900, None).passes();
    assert_eq!(short().new_lock(900, 12_100, None).breaks(), ["One fault"]);
    assert_eq!(short().new_lock(900, 2_000, Some("unavailable")).breaks(), ["One fault"]);
}

#[test]
fn slow_disk_may_stop_no_holder_and_delay_only_some_new_locks() {
    let slow = |served| {
        let fault = Event::Fault { what: "any".into() };
        let history = over_database().event(1_000, fault).event(31_000, Event::SlowdownEnded);
        let history = (0..served).fold(history, |history, _| history.new_lock(2_000, 9_000, None));
        history.new_lock(2_000, 9_100, None).new_lock(2_000, 3_000, Some("overloaded"))
    };
    slow(5).passes();
    assert_eq!(slow(4).breaks(), ["One fault"]);
    assert_eq!(slow(5).holder_stopped(20_000).breaks(), ["One fault"]);
}

#[test]
fn repeated_token_is_found() {
    let first = || over_database().call(1, 0, 10, acquire("a-1"), granted(4, 100));
    first().call(1, 20, 30, acquire("a-1"), granted(4, 100)).passes();
    assert_eq!(first().call(2, 500, 510, acquire("b-1"), granted(4, 100)).breaks(), ["G2"]);
    let holders = vec![Holder { request: "b-1".into(), token: 4 }];
    let inspect = Operation::Inspect { lock: "a".into() };
    assert_eq!(first().call(2, 500, 510, inspect, Answer::Holders { holders }).breaks(), ["G2"]);
}

#[test]
fn change_may_be_sent_again_from_its_cursor_but_its_revision_names_no_other() {
    let first = || over_database().received(9, 50, vec![lock_change(2, "queued", 0, "a-1")]);
    let again_after = |cursor: &str| {
        let changes = vec![lock_change(2, "queued", 0, "a-1")];
        let answer = Answer::Changes { changes, cursor: "1-3".into(), resync: false };
        first().call(9, 60, 61, Operation::ReadChanges { after: cursor.into() }, answer)
    };
    again_after("1-2").passes();
    assert_eq!(again_after("1-3").breaks(), ["G7"]);
    for (reader, revision) in [(9, 1), (9, 2), (8, 2)] {
        let other = vec![lock_change(revision, "queued", 0, "b-1")];
        assert_eq!(first().received(reader, 60, other).breaks(), ["G7"]);
    }
}

#[test]
fn overtaken_waiter_is_found_unless_its_session_was_disconnected() {
    let mut in_session = acquire("a-1");
    let Operation::Acquire { session, .. } = &mut in_session else { panic!() };
    *session = Some("s-1".into());
    let overtaken = || {
        over_database()
            .call(1, 100, 110, in_session.clone(), Answer::Waiting)
            .call(2, 200, 210, acquire("b-1"), granted(1, 100))
            .call(1, 400, 410, in_session.clone(), granted(2, 100))
    };
    assert_eq!(overtaken().breaks(), ["G5"]);
    let wait = Operation::Wait { session: "s-1".into(), after: "0".into() };
    overtaken().call(1, 50, 150, wait, Answer::Unknown { why: "closed".into() }).passes();
}

#[test]
fn skipped_ids_are_found_unless_a_restart_is_a_failover() {
    let skips = |restart_is_failover| {
        let limits = DatabaseLimits { restart_is_failover, ..DatabaseLimits::default() };
        let allocate = Operation::AllocateIds { request: "a-1".into(), count: 1 };
        let ids = Answer::Allocated { first: 2_000_007, count: 1 };
        written().event(0, Event::Database(limits)).call(1, 0, 10, allocate, ids)
    };
    assert_eq!(skips(false).breaks(), ["G8"]);
    skips(true).passes();
}
