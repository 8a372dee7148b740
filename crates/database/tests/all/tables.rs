//! Tables, used by several coordinators.

mod busy_rows;
mod store_faults;

use tenure_core::{
    Answer, Change, Command, Condition, Put, Refusal, RequestId, Revision, RowAction, RowKey,
    RowName, RowValue, SessionHandle, TableName, TakeIds, Topic, WriteRow,
};
use tenure_database::{Database, Event, Scope};
use tenure_store::Cursor;

use crate::fixture::*;

fn row(table: &str, key: &str) -> RowName {
    let table = TableName::new(table).expect("is a table's name");
    RowName::new(table, RowKey::new(key).expect("is a key")).expect("is short")
}

fn put(value: &str) -> Put {
    let value = RowValue::new(value).expect("is short");
    Put::Value { value, topic: None, session: None }
}

fn bound(session: SessionHandle) -> Put {
    let topic = Topic::new("t-1").ok();
    Put::Value { value: RowValue::new("1").expect("is short"), topic, session: Some(session) }
}

fn write(name: &RowName, condition: Condition, put: Put) -> WriteRow {
    WriteRow { caller: caller(), name: name.clone(), condition, put, request: None }
}

async fn answer(coordinator: &Database, write: WriteRow) -> Answer {
    let reply = coordinator.submit(Command::WriteRow(Box::new(write))).await;
    reply.expect("the store answers").answer
}

async fn written(coordinator: &Database, write: WriteRow) -> Revision {
    match answer(coordinator, write).await {
        Answer::Written(written) => written.revision,
        other => panic!("not written: {other:?}"),
    }
}

/// Creates a row in the table `t`.
pub(crate) async fn create_row(coordinator: &Database, key: &str) {
    create_row_with(coordinator, key, "1").await;
}

pub(crate) async fn create_row_with(coordinator: &Database, key: &str, value: &str) {
    written(coordinator, write(&row("t", key), Condition::Absent, put(value))).await;
}

fn refusal(answer: Answer) -> Refusal {
    match answer {
        Answer::Refused(refusal) => *refusal,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_several_writers_of_a_revision_wins() {
    let store = store();
    let coordinators =
        [coordinator(&store, Scope::All).await, coordinator(&store, Scope::Own).await];
    let name = row("t", "a");
    let mut last = written(&coordinators[0], write(&name, Condition::Absent, put("0"))).await;
    for round in 0..20 {
        let writers = (0..6).map(|writer| {
            let write = write(&name, Condition::At(last), put(&format!("{round}.{writer}")));
            answer(&coordinators[writer % 2], write)
        });
        let answers = futures::future::join_all(writers).await;
        let won = answers.iter().filter_map(|answer| match answer {
            Answer::Written(written) => Some(written.revision),
            _ => None,
        });
        let won: Vec<Revision> = won.collect();
        assert_eq!(won.len(), 1, "{answers:?}");
        assert!(won[0] > last);
        let lost = answers.into_iter().filter(|answer| !matches!(answer, Answer::Written(_)));
        for answer in lost {
            assert_eq!(refusal(answer), Refusal::RowConflict { revision: won[0] });
        }
        last = won[0];
    }
}

#[tokio::test(start_paused = true)]
async fn write_with_a_known_revision_needs_no_read() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::Own).await, coordinator(&store, Scope::Own).await);
    let name = row("t", "a");
    let mut last = written(&one, write(&name, Condition::Absent, put("0"))).await;
    let reads = one.metrics().reads();
    for _ in 0..5 {
        last = written(&one, write(&name, Condition::At(last), put("1"))).await;
    }
    assert_eq!(one.metrics().reads(), reads);
    let next = written(&other, write(&name, Condition::At(last), put("2"))).await;
    let stale = answer(&one, write(&name, Condition::At(last), put("3"))).await;
    assert_eq!(refusal(stale), Refusal::RowConflict { revision: next }, "the database detects it");
    assert_eq!(one.metrics().reads(), reads + 1);
    written(&one, write(&name, Condition::At(next), Put::Nothing)).await;
    assert_eq!(one.metrics().reads(), reads + 1, "the conflict has read the row");
    assert_eq!(one.row(&name).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn row_of_an_expired_session_is_deleted_by_a_server() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let session = open(&one, TTL).await;
    let name = row("members", "a");
    written(&one, write(&name, Condition::Absent, bound(session))).await;
    one.stop().await;
    let mut changes = other.changes(Some(Cursor::new("0")));
    let deleted = async {
        loop {
            let Event::Changes(events) = changes.next().await else {
                continue;
            };
            let gone = events.into_iter().find_map(|(_, change)| match change {
                Change::Row(row) if row.action == RowAction::Deleted => Some(row),
                _ => None,
            });
            if let Some(gone) = gone {
                return gone;
            }
        }
    };
    let gone = expect_soon(deleted).await;
    assert_eq!((gone.name, gone.session), (name.clone(), Some(session.id)));
    assert_eq!(gone.topic, Topic::new("t-1").ok());
    assert_eq!(other.row(&name).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn row_of_an_expired_session_is_deleted_by_its_reader_without_a_server() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::Own).await, coordinator(&store, Scope::Own).await);
    let session = open(&one, TTL).await;
    let name = row("members", "a");
    let first = written(&one, write(&name, Condition::Absent, bound(session))).await;
    drop(one);
    assert!(other.row(&name).await.expect("is read").is_some(), "the session may still be alive");
    tokio::time::sleep(TTL * 2).await;
    assert_eq!(other.row(&name).await, Ok(None));
    assert!(written(&other, write(&name, Condition::Absent, put("1"))).await > first);
}

#[tokio::test(start_paused = true)]
async fn repeated_write_is_recognised_by_another_coordinator() {
    let store = store();
    let (one, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let name = row("t", "a");
    let request = RequestId::new("request-1").ok();
    let create = WriteRow { request, ..write(&name, Condition::Absent, put("1")) };
    let first = answer(&one, create.clone()).await;
    assert!(matches!(first, Answer::Written(_)), "{first:?}");
    assert_eq!(answer(&other, create).await, first);
}

#[tokio::test(start_paused = true)]
async fn two_coordinators_never_return_the_same_id() {
    let store = store();
    let coordinators =
        [coordinator(&store, Scope::All).await, coordinator(&store, Scope::Own).await];
    let table = TableName::new("t").expect("is a table's name");
    let takers = (0..40).map(|taker| {
        let take = TakeIds { caller: caller(), table: table.clone(), count: 3, request: None };
        coordinators[taker % 2].submit(Command::TakeIds(Box::new(take)))
    });
    let mut ids: Vec<u64> = Vec::new();
    for reply in futures::future::join_all(takers).await {
        let answer = reply.expect("the store answers").answer;
        let Answer::Ids(taken) = answer else { panic!("{answer:?}") };
        ids.extend(taken.first..taken.first + taken.count);
    }
    ids.sort_unstable();
    assert_eq!(ids, (1..=120).collect::<Vec<_>>());
}
