//! G8.

use tenure_torture::history::{Answer, Operation};

use crate::written::{row_change, write, written};

fn acknowledged(revision: u64) -> Answer {
    Answer::Written { revision }
}

#[test]
fn writes_of_the_current_revision_pass() {
    let history = written()
        .call(1, 0, 10, write("a-1", None, 1), acknowledged(1))
        .call(2, 20, 30, write("b-1", Some(1), 2), acknowledged(2))
        .received(9, 50, vec![row_change(1, 1, "a-1"), row_change(2, 2, "b-1")]);
    history.passes();
}

#[test]
fn lost_update_by_an_unacknowledged_write_is_found() {
    let unknown = Answer::Unknown { why: "no answer in time".into() };
    let history = written()
        .call(1, 0, 10, write("a-1", None, 1), acknowledged(1))
        .call(1, 0, 10, write("a-2", Some(1), 2), acknowledged(2))
        .call(2, 0, 10, write("b-1", Some(1), 2), unknown)
        .received(
            9,
            50,
            vec![row_change(1, 1, "a-1"), row_change(2, 2, "a-2"), row_change(3, 2, "b-1")],
        );
    assert_eq!(history.breaks(), ["G8"]);
}

#[test]
fn repeated_id_is_found() {
    let take = |request: &str| Operation::AllocateIds { request: request.into(), count: 3 };
    let takes = |first| {
        written()
            .call(1, 0, 10, take("a-1"), Answer::Allocated { first: 1, count: 3 })
            .call(2, 0, 10, take("b-1"), Answer::Allocated { first, count: 3 })
            .breaks()
    };
    assert_eq!(takes(3), ["G8"]);
    assert!(takes(4).is_empty());
}
