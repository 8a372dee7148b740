//! G7, and what the feed shows about G4 and G10.

use tenure_torture::history::{Answer, Change, Operation, Span, Subject};

use crate::written::{
    acquire, done, granted, lock_change, release, row_change, unavailable, write, written,
};

#[test]
fn complete_feed_passes() {
    let history = written()
        .call(1, 0, 10, acquire("a-1"), granted(1, 900))
        .call(1, 20, 30, release(1), done())
        .call(2, 0, 10, write("b-1", None, 1), Answer::Written { revision: 3 })
        .received(
            9,
            50,
            vec![lock_change(1, "granted", 1, "a-1"), lock_change(2, "released", 1, "a-1")],
        )
        .received(9, 60, vec![row_change(3, 1, "b-1")]);
    history.passes();
}

#[test]
fn missing_change_is_found_unless_the_reader_got_resync() {
    let missing = || {
        written().call(1, 0, 10, acquire("a-1"), granted(1, 900)).received(
            9,
            50,
            vec![lock_change(2, "queued", 1, "a-2")],
        )
    };
    assert_eq!(missing().breaks(), ["G7"]);
    let resync = Answer::Changes { changes: Vec::new(), cursor: "1-9".into(), resync: true };
    missing().call(9, 60, 61, Operation::ReadChanges { after: "0".into() }, resync).passes();
}

#[test]
fn repeated_or_reordered_change_is_found() {
    let hears = |places: [u64; 2]| {
        let changes = places.map(|place| lock_change(place, "queued", place, "a-1"));
        written().received(9, 50, changes.to_vec()).breaks()
    };
    assert_eq!(hears([1, 1]), ["G7"]);
    assert_eq!(hears([2, 1]), ["G7"]);
    assert!(hears([1, 2]).is_empty());
}

#[test]
fn different_changes_at_one_position_are_found() {
    let history = written().received(8, 50, vec![lock_change(1, "queued", 1, "a-1")]).received(
        9,
        50,
        vec![lock_change(1, "queued", 1, "b-1")],
    );
    assert_eq!(history.breaks(), ["G7"]);
}

#[test]
fn different_waits_of_one_change_are_found() {
    let reports = |waits: [u64; 2]| {
        let [first, second] = waits.map(|micros| {
            let (name, note) = ("a".to_owned(), Some("a-1".to_owned()));
            let subject = Subject::Lock { name, token: Some(1), note, waited: Span(micros) };
            vec![Change { subject, ..lock_change(1, "granted", 1, "a-1") }]
        });
        written()
            .call(1, 0, 10, acquire("a-1"), granted(1, 900))
            .received(8, 50, first)
            .received(9, 50, second)
    };
    reports([1, 1]).passes();
    assert_eq!(reports([0, 1]).breaks(), ["G7"]);
}

#[test]
fn rejected_but_executed_request_is_found() {
    let refused = written().call(1, 0, 10, acquire("a-1"), unavailable()).received(
        9,
        50,
        vec![lock_change(1, "granted", 1, "a-1")],
    );
    assert_eq!(refused.breaks(), ["G10"]);
    // The first attempt may have been executed.
    let unclear = written()
        .call(1, 0, 10, acquire("a-1"), Answer::Unknown { why: "unknown".into() })
        .call(1, 20, 30, acquire("a-1"), unavailable())
        .received(9, 50, vec![lock_change(1, "granted", 1, "a-1")]);
    unclear.passes();
    let row = written().call(1, 0, 10, write("b-1", None, 1), unavailable()).received(
        9,
        50,
        vec![row_change(1, 1, "b-1")],
    );
    assert_eq!(row.breaks(), ["G10"]);
}

#[test]
fn session_may_give_up_several_permits_before_a_waiter_is_granted() {
    let hears = |end| {
        let queued = lock_change(1, "queued", 0, "b-1");
        let changes = vec![queued, lock_change(2, end, 1, "a-1"), lock_change(3, end, 2, "a-2")];
        written().received(9, 50, changes).breaks()
    };
    assert!(hears("session_ended").is_empty());
    assert_eq!(hears("released"), ["G5"]);
}
