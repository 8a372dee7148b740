//! The feed of a table's changes: none is lost, and those of a row are in order, whatever transactions write
//! it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tenure_rowlock::{Changes, Cursor, Error, News, RowAction, RowChange};
use tenure_store::{SqlDatabase, StoreError};

use crate::fixture::{Fixture, POSTGRES, Server, TIMEOUT, Transaction, ours};

const WRITERS: usize = 4;
const TRANSACTIONS: usize = 40;

/// Sets up the feed, and returns a reader.
async fn followed(fixture: &Fixture) -> Changes {
    let migration = fixture.database.migration_with_changes("resource", "id").await.unwrap();
    fixture.database.apply(&migration, |_| {}).await.unwrap();
    fixture.database.changes("resource", None).await.unwrap()
}

/// Reads exactly this many changes.
async fn next(changes: &mut Changes, count: usize) -> Vec<RowChange> {
    let mut received = Vec::new();
    while received.len() < count {
        match changes.next(TIMEOUT).await.unwrap() {
            News::Changes(more) if !more.is_empty() => received.extend(more),
            other => panic!("{other:?} after {received:?}"),
        }
    }
    assert_eq!(received.len(), count, "{received:?}");
    assert_eq!(changes.next(Duration::ZERO).await.unwrap(), News::Changes(vec![]));
    received
}

fn json(row: &Option<String>) -> Value {
    row.as_deref().map_or(Value::Null, |row| serde_json::from_str(row).unwrap())
}

pub(crate) async fn changes_by_any_client_are_reported(fixture: Fixture) {
    let mut changes = followed(&fixture).await;
    let id = |number| match fixture.id(number) {
        tenure_rowlock::Value::Text(text) => text,
        other => format!("{other:?}").replace(|c: char| !c.is_ascii_digit(), ""),
    };
    let (first, new) = (id(1), id(20));
    let hostile = "it''s \"so\" äö";
    fixture.run(&format!("UPDATE resource SET status = '{hostile}' WHERE id = '{first}'")).await;
    fixture.run(&format!("UPDATE resource SET id = '{new}' WHERE id = '{first}'")).await;
    fixture.run(&format!("DELETE FROM resource WHERE id = '{new}'")).await;
    ours(fixture.rows().await.take(fixture.id(2)).await.unwrap()).release().await.unwrap();
    let received = next(&mut changes, 6).await;
    let seen: Vec<_> =
        received.iter().map(|change| (change.id.as_deref().unwrap(), change.action)).collect();
    // A change of a row's id is reported as a deletion and a creation.
    let (second, moved) = (id(2), &seen[1..3]);
    assert!(moved.contains(&(&first, RowAction::Deleted)), "{seen:?}");
    assert!(moved.contains(&(&new, RowAction::Created)), "{seen:?}");
    assert_eq!(seen[0], (&*first, RowAction::Set));
    assert_eq!(seen[3], (&*new, RowAction::Deleted));
    assert_eq!(seen[4..], [(&*second, RowAction::Set); 2]);
    assert_eq!(json(&received[0].old)["status"], Value::Null);
    assert_eq!(json(&received[0].new)["status"], json!("it's \"so\" äö"));
    assert_eq!(json(&received[3].old)["n"], json!(0));
    assert_eq!(received[3].new, None);
    assert_eq!(json(&received[5].new)["atomic_key"], json!(2));
}

/// Reads like a client that follows the numbers of changes.
async fn read_by_number(fixture: &Fixture, last: &mut i64) -> usize {
    let kind = if matches!(fixture.server, Server::MariaDb(_)) { "CHAR" } else { "TEXT" };
    let question = format!(
        "SELECT CAST(number AS {kind}) FROM resource_changes WHERE number > {last} ORDER BY number"
    );
    let numbers = fixture.texts(&question).await;
    if let Some(newest) = numbers.last() {
        *last = newest.as_deref().unwrap().parse().unwrap();
    }
    numbers.len()
}

async fn late_commits_are_reported_though_a_reader_by_number_loses_them(server: &'static Server) {
    let fixture = Fixture::new(server).await;
    let mut changes = followed(&fixture).await;
    let mut last = 0;
    let update = |number| {
        let tenure_rowlock::Value::Text(id) = fixture.id(number) else { panic!("a text") };
        format!("UPDATE resource SET n = n + 1 WHERE id = '{id}'")
    };
    let early = Transaction::begin(&fixture, &[update(1), update(2)]).await;
    fixture.run(&update(3)).await;
    fixture.run(&update(2)).await;
    let (mut ours, mut by_number) =
        (next(&mut changes, 2).await, read_by_number(&fixture, &mut last).await);
    early.step();
    fixture.run(&update(3)).await;
    ours.extend(next(&mut changes, 1).await);
    by_number += read_by_number(&fixture, &mut last).await;
    early.commit().await;
    ours.extend(next(&mut changes, 2).await);
    by_number += read_by_number(&fixture, &mut last).await;
    assert_eq!((ours.len(), by_number), (5, 3), "the naive reader was lucky");
    are_chained(&ours);
}

/// Each change of a row begins with the state that the one before left: none is missing, duplicated or too
/// early.
fn are_chained(changes: &[RowChange]) -> BTreeMap<String, Value> {
    let mut rows = BTreeMap::new();
    for change in changes {
        let (old, new) = (json(&change.old), json(&change.new));
        let before = rows.insert(change.id.clone().unwrap(), new);
        assert!(before.is_none_or(|before| before == old), "{change:?}");
    }
    rows
}

pub(crate) async fn no_change_is_lost_or_reordered_among_many_transactions(fixture: Fixture) {
    let changes = followed(&fixture).await;
    let done = Arc::new(AtomicUsize::new(0));
    let mut writers = Vec::new();
    for writer in 0..WRITERS {
        let (url, done) = (fixture.url.clone(), done.clone());
        let ids = [writer % 2, 2, 3 + writer % 3].map(|number| match fixture.id(number) {
            tenure_rowlock::Value::Text(text) => format!("'{text}'"),
            tenure_rowlock::Value::Number(number) => number.to_string(),
            other => panic!("{other:?}"),
        });
        writers.push(tokio::spawn(async move {
            let sql = SqlDatabase::open(&url.parse().unwrap()).await.unwrap();
            for turn in 0..TRANSACTIONS {
                write(&sql, &ids, turn).await;
            }
            done.fetch_add(1, Ordering::SeqCst);
        }));
    }
    // Two readers make the rounds in turn, and reconnect after every read.
    let cursor = changes.cursor();
    let (one, two) =
        tokio::join!(read_all(&fixture, cursor.clone(), &done), read_all(&fixture, cursor, &done));
    for writer in writers {
        writer.await.unwrap();
    }
    assert_eq!(one, two);
    let committed = WRITERS * TRANSACTIONS * 3 / 4 * 3;
    assert_eq!(one.len(), committed);
    let numbers = fixture.column("n").await;
    let numbers: i64 = numbers.iter().flatten().map(|n| n.parse::<i64>().unwrap()).sum();
    assert_eq!(usize::try_from(numbers).unwrap(), committed);
    are_chained(&one);
}

/// Updates three rows in one transaction, and rolls back every fourth. All writers use the same order of
/// rows, so that there are no deadlocks.
async fn write(sql: &SqlDatabase, ids: &[String; 3], turn: usize) {
    let update = |id: &String| format!("UPDATE resource SET n = n + 1 WHERE id = {id}");
    let end = if turn % 4 == 3 { "ROLLBACK" } else { "COMMIT" };
    let mut statements = vec!["BEGIN".to_owned()];
    statements.extend(ids.iter().map(update));
    statements.push(end.to_owned());
    // SQLite allows one writer at a time, and returns an error to the others.
    while let Err(error) = sql.alter(&statements, &mut |_| {}).await {
        assert!(matches!(error, StoreError::Unavailable(_)), "{error}");
    }
}

async fn read_all(fixture: &Fixture, mut cursor: Cursor, done: &AtomicUsize) -> Vec<RowChange> {
    let mut received = Vec::new();
    loop {
        // Checked before the read: a change that the read does not show then was never committed.
        let is_over = done.load(Ordering::SeqCst) == WRITERS;
        let mut changes = fixture.database.changes("resource", Some(&cursor)).await.unwrap();
        let News::Changes(more) = changes.next(Duration::ZERO).await.unwrap() else {
            panic!("nothing was forgotten")
        };
        if is_over && more.is_empty() {
            return received;
        }
        // A reader that was stopped in the middle continues after the last change that it has finished.
        let finished = more.len().div_ceil(2);
        received.extend(more.into_iter().take(finished));
        cursor = received.last().map_or(cursor, |change| change.cursor.clone());
    }
}

pub(crate) async fn old_changes_are_pruned_and_late_readers_get_resync(fixture: Fixture) {
    let mut changes = followed(&fixture).await;
    let beginning = changes.cursor();
    fixture.run("UPDATE resource SET n = 1").await;
    next(&mut changes, 10).await;
    // Simulates hundreds of thousands of changes.
    for number in 200_000..200_033 {
        let columns = "(number, row_id, action)";
        fixture
            .run(&format!("INSERT INTO resource_changes {columns} VALUES ({number}, '1', 'set')"))
            .await;
        next(&mut changes, 1).await;
    }
    let kept = fixture.texts("SELECT action FROM resource_changes").await.len();
    assert_eq!(kept, 33);
    for cursor in [beginning, Cursor::from("another.1.1".to_owned())] {
        let mut late = fixture.database.changes("resource", Some(&cursor)).await.unwrap();
        assert_eq!(late.next(Duration::ZERO).await.unwrap(), News::Resync);
        assert_eq!(late.next(Duration::ZERO).await.unwrap(), News::Changes(vec![]));
    }
    let oldest = Cursor::from("0".to_owned());
    next(&mut fixture.database.changes("resource", Some(&oldest)).await.unwrap(), 33).await;
    let strange = fixture.database.changes("resource", Some(&Cursor::from("1".to_owned()))).await;
    assert!(matches!(strange, Err(Error::Refused(_))), "{strange:?}");
}

pub(crate) async fn changes_are_kept_until_undone(fixture: Fixture) {
    let database = &fixture.database;
    let unknown = database.changes("resources", None).await.unwrap_err();
    assert_eq!(
        unknown.to_string(),
        "resources: there is no such table: check its name, and the database in the URL"
    );
    let unfit = database.changes("resource", None).await.unwrap_err();
    assert!(unfit.to_string().contains("migrate --changes"), "{unfit}");
    followed(&fixture).await;
    let planned = database.migration_with_changes("resource", "id").await.unwrap();
    assert!(planned.statements().is_empty(), "{planned:?}");
    // Undoing the lock columns removes the feed first, because its triggers name them.
    let undoing = database.undoing("resource", "id").await.unwrap();
    database.apply(&undoing, |_| {}).await.unwrap();
    fixture.run("UPDATE resource SET n = 1").await;
    assert!(database.changes("resource", None).await.is_err());
    // Sets up the lock columns and the feed together.
    let mut changes = followed(&fixture).await;
    fixture.run("UPDATE resource SET n = 2").await;
    next(&mut changes, 10).await;
    let undoing = database.undoing_changes("resource").await.unwrap();
    database.apply(&undoing, |_| {}).await.unwrap();
    assert_eq!(database.lockable_tables().await.unwrap(), ["resource"]);
    assert!(database.undoing_changes("resource").await.unwrap().statements().is_empty());
}

pub(crate) async fn tables_whose_changes_triggers_would_miss_are_refused(fixture: Fixture) {
    fixture.run("CREATE TABLE volume (id INTEGER PRIMARY KEY, size INTEGER)").await;
    fixture.run("CREATE TABLE volume_changes (id INTEGER PRIMARY KEY)").await;
    let refused = fixture.database.migration_with_changes("volume", "id").await.unwrap_err();
    assert!(refused.to_string().contains("not Tenure's"), "{refused}");
    fixture.run("DROP TABLE volume_changes").await;
    fixture
        .run(
            "CREATE TABLE part (id INTEGER PRIMARY KEY, volume INTEGER, \
             CONSTRAINT of_volume FOREIGN KEY (volume) REFERENCES volume (id) ON DELETE CASCADE)",
        )
        .await;
    let cascades = fixture.database.migration_with_changes("part", "id").await;
    let is_silent = matches!(fixture.server, Server::MariaDb(_));
    assert_eq!(cascades.is_err(), is_silent, "{cascades:?}");

    followed(&fixture).await;
    fixture.run("ALTER TABLE resource ADD COLUMN colour VARCHAR(10)").await;
    let stale = fixture.database.migration_with_changes("resource", "id").await;
    // PostgreSQL's triggers record all current columns.
    let knows_columns = matches!(fixture.server, Server::Postgres(_));
    assert_eq!(stale.is_ok(), knows_columns, "{stale:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn truncate_is_reported_on_postgres() {
    let fixture = Fixture::new(&POSTGRES).await;
    let mut changes = followed(&fixture).await;
    fixture.run("TRUNCATE resource").await;
    let received = next(&mut changes, 1).await;
    assert_eq!((received[0].action, &received[0].id), (RowAction::Cleared, &None));
}

#[tokio::test(flavor = "multi_thread")]
async fn other_users_fire_the_triggers_but_cannot_execute_their_function() {
    let fixture = Fixture::new(&POSTGRES).await;
    let mut changes = followed(&fixture).await;
    fixture.run("CREATE ROLE writer; GRANT UPDATE ON resource TO writer").await;
    let question = "SELECT has_function_privilege('writer', 'resource_changes()', 'EXECUTE')::text";
    assert_eq!(fixture.texts(question).await, [Some("false".to_owned())]);
    fixture.run("SET ROLE writer; UPDATE resource SET n = 1; RESET ROLE").await;
    next(&mut changes, 10).await;
}

on_servers! { late_commits_are_reported_though_a_reader_by_number_loses_them }
