//! Waiters that use the routes of their session: G5 and G7.

use tenure_torture::history::{Answer, DeliveredGrant, Event, Operation, Route, Updates};

use crate::written::{acquire, granted, lock_change, written};

fn in_session(request: &str) -> Operation {
    let mut acquire = acquire(request);
    let Operation::Acquire { session, route, .. } = &mut acquire else { panic!() };
    (*session, *route) = (Some("s".into()), Route::Session);
    acquire
}

fn wait(after: &str) -> Operation {
    Operation::Wait { session: "s".into(), after: after.into() }
}

fn nothing(cursor: &str) -> Updates {
    Updates { cursor: cursor.into(), ..Updates::default() }
}

fn delivery(request: &str, token: u64) -> Answer {
    let grant = DeliveredGrant { lock: "a".into(), request: request.into(), token };
    Answer::Updates(Updates { granted: vec![grant], ..nothing("1-2") })
}

#[test]
fn overtaken_waiter_is_found_unless_it_can_have_been_absent() {
    let queue = |delivered_at| {
        written()
            .call(1, 0, 10, in_session("s/1"), Answer::Waiting)
            .call(2, 20, 30, acquire("b-1"), granted(1, 100))
            .call(1, 0, delivered_at, wait("1-0"), delivery("s/1", 2))
    };
    assert_eq!(queue(500).breaks(), ["G5"]);
    queue(2_100).passes();
}

#[test]
fn entries_of_one_request_keep_their_order() {
    let batch = |first, second| {
        written()
            .call(1, 0, 10, in_session("s/1"), Answer::Waiting)
            .call(1, 0, 10, in_session("s/2"), Answer::Waiting)
            .call(1, 20, 30, wait("1-0"), delivery(first, 1))
            .call(1, 40, 50, wait("1-0"), delivery(second, 2))
    };
    batch("s/1", "s/2").passes();
    assert_eq!(batch("s/2", "s/1").breaks(), ["G5"]);
}

#[test]
fn wait_that_skips_the_end_of_a_waiter_is_found() {
    for action in ["granted", "left"] {
        let reports = |after, updates| {
            let changes =
                vec![lock_change(1, "queued", 0, "s/1"), lock_change(2, action, 7, "s/1")];
            written()
                .call(1, 0, 10, in_session("s/1"), Answer::Waiting)
                .call(1, 20, 30, wait(after), Answer::Updates(updates))
                .received(9, 50, changes)
        };
        assert_eq!(reports("1-1", nothing("1-2")).breaks(), ["G7"]);
        reports("1-0", nothing("1-1")).passes();
        reports("1-2", nothing("1-3")).passes();
        reports("1-1", Updates { resync: true, ..nothing("1-2") }).passes();
        reports("1-1", Updates { changed: vec!["s/1".into()], ..nothing("1-2") }).passes();
    }
}

#[test]
fn delivered_grant_must_be_in_the_feed() {
    let delivered = |token| {
        let changes = vec![lock_change(1, "queued", 0, "s/1"), lock_change(2, "granted", 7, "s/1")];
        written()
            .call(1, 0, 10, in_session("s/1"), Answer::Waiting)
            .call(1, 20, 30, wait("1-0"), delivery("s/1", token))
            .received(9, 50, changes)
    };
    delivered(7).passes();
    assert_eq!(delivered(8).breaks(), ["G7"]);
}

#[test]
fn isolated_node_may_report_what_it_knows() {
    written()
        .event(0, Event::Isolated { node: 1 })
        .event(20_000, Event::Reconnected { node: 1 })
        .call(1, 100, 1_100, wait("1-0"), Answer::Updates(nothing("1-0")))
        .passes();
}
