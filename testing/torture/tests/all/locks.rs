//! G5, and isolated nodes.

use tenure_torture::history::{Answer, BUSY_LOCK, Event, Operation};

use crate::written::{acquire, granted, lock_change, unavailable, waiting_for, written};

#[test]
fn overtaken_waiter_is_found() {
    let queue = |asks_again| {
        written()
            .call(1, 0, 1_000, waiting_for("a-1", 60_000), Answer::Waiting)
            .call(2, 1_100, 1_200, acquire("b-1"), granted(1, 100))
            .call(1, asks_again, asks_again + 500, waiting_for("a-1", 60_000), granted(2, 900))
    };
    assert_eq!(queue(1_001).breaks(), ["G5"]);
    // The waiter was disconnected for longer than its position is kept.
    queue(11_100).passes();
}

#[test]
fn starved_call_at_a_busy_lock_is_found() {
    let busy = |request| {
        let mut operation = acquire(request);
        let Operation::Acquire { lock, .. } = &mut operation else { panic!() };
        BUSY_LOCK.clone_into(lock);
        operation
    };
    let passed_after = |operation, millis| {
        written().call(1, 0, 5_000, operation, unavailable()).call(
            2,
            millis,
            millis + 10,
            busy("b-1"),
            granted(2, 100),
        )
    };
    let renewal = Operation::Renew { lock: BUSY_LOCK.to_owned(), token: 1 };
    assert_eq!(passed_after(renewal, 2_000).breaks(), ["G13"]);
    assert_eq!(passed_after(busy("a-1"), 2_000).breaks(), ["G5"]);
    passed_after(busy("a-1"), 1_000).passes();
}

#[test]
fn free_lock_with_a_waiter_is_found() {
    let next = |action| {
        let (queued, released) =
            (lock_change(1, "queued", 0, "a-1"), lock_change(2, "released", 7, "b-1"));
        written().received(9, 50, vec![queued, released, lock_change(3, action, 8, "a-1")]).breaks()
    };
    assert!(next("granted").is_empty());
    assert_eq!(next("left"), ["G5"]);
}

#[test]
fn lock_may_stay_free_for_a_waiter_in_a_session() {
    let mut acquire_in = acquire("a-1");
    let Operation::Acquire { session, .. } = &mut acquire_in else { panic!() };
    *session = Some("s-1".into());
    let changes = vec![
        lock_change(1, "queued", 0, "a-1"),
        lock_change(2, "released", 7, "b-1"),
        lock_change(3, "queued", 0, "c-1"),
    ];
    written().call(1, 0, 40, acquire_in, Answer::Waiting).received(9, 50, changes).passes();
}

#[test]
fn lock_may_stay_free_for_a_waiter_whose_position_ends_with_the_grant() {
    let leaves_at = |millis| {
        let ends = vec![lock_change(2, "expired", 7, "b-1"), lock_change(3, "left", 0, "a-1")];
        written()
            .call(1, 5_000, 5_040, acquire("a-1"), Answer::Waiting)
            .received(9, 5_050, vec![lock_change(1, "queued", 0, "a-1")])
            .received(9, millis, ends)
    };
    leaves_at(16_500).passes();
    assert_eq!(leaves_at(13_000).breaks(), ["G5"]);
}

#[test]
fn unserved_request_after_the_last_fault_is_found() {
    let ends = |answer| {
        written()
            .event(100, Event::FaultsEnded)
            .call(1, 200, 15_300, waiting_for("a-1", 15_000), answer)
            .breaks()
    };
    assert_eq!(ends(Answer::Refused { code: "timed_out".into() }), ["G5"]);
    assert!(ends(granted(1, 900)).is_empty());
}

#[test]
fn isolated_node_must_respond_with_503() {
    let asked = |ended, answer| {
        written()
            .event(0, Event::Isolated { node: 1 })
            .event(20_000, Event::Reconnected { node: 1 })
            .call(1, 100, ended, acquire("a-1"), answer)
            // Other nodes may grant the lock.
            .call_to(2, 2, (100, 110), acquire("b-1"), granted(1, 50))
            .breaks()
    };
    assert!(asked(4_500, unavailable()).is_empty());
    assert_eq!(asked(8_100, Answer::Unknown { why: "no answer in time".into() }), ["G10"]);
    assert_eq!(asked(200, Answer::Refused { code: "held".into() }), ["G4"]);
}

#[test]
fn invalid_response_and_observed_error_are_found() {
    let invalid = Answer::Invalid { what: "500".into() };
    assert_eq!(written().call(1, 0, 10, acquire("a-1"), invalid).breaks(), ["G11"]);
    let wrong = Event::Unexpected { promise: "G4".into(), what: "it started".into() };
    assert_eq!(written().event(1, wrong).breaks(), ["G4"]);
}
