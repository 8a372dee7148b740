//! PostgreSQL and MariaDB: batches, watches without reads, trimming, and the layout of the tables.

use bytes::Bytes;
use futures::StreamExt;
use sqlx::{Connection, Executor, MySqlConnection, PgConnection};
use tenure_store::{Expected, Found, KeyWrite, Page, Store, Written};
use tenure_test_databases::postgres::TABLES_TO_VERSION_1;

use crate::mariadb::SERVER as MARIADB;
use crate::operations::{all, create, current_cursor, in_time, key, read, text, value, wait_until};
use crate::postgres::SERVER as POSTGRES;
use crate::sql::{Database, new_database_with_tables, open};

fn address<D: Database>(server: &D, login: &str, database: &str) -> String {
    format!("{}://{login}@127.0.0.1:{}/{database}", D::DRIVER, server.port())
}

async fn postgres_session(database: &str) -> PgConnection {
    PgConnection::connect(&address(&*POSTGRES, &POSTGRES.login(), database)).await.unwrap()
}

async fn database_of_version_1() -> String {
    let database = new_database_with_tables(&*POSTGRES).await;
    POSTGRES.run(&database, TABLES_TO_VERSION_1);
    database
}

fn count(server: &impl Database, database: &str, rows: &str) -> u64 {
    let output = server.run(database, &format!("SELECT count(*) FROM {rows}"));
    output.split_whitespace().last().unwrap().parse().unwrap()
}

/// A write of "second" on the condition that holds now.
async fn next_write(store: &dyn Store, name: &str) -> KeyWrite {
    let expected = match read(store, name).await {
        Found::Row(row) => Expected::Revision(row.revision),
        Found::Absent { .. } => Expected::Absent,
    };
    KeyWrite { key: key(name), value: value("second"), expected, floor: None }
}

async fn check_locked_row(store: &dyn Store, lock_row: impl Future) {
    let mut writes = Vec::new();
    for name in ["free", "locked", "changed"] {
        create(store, name).await;
        writes.push(next_write(store, name).await);
    }
    writes[2].send_alone(store).await.unwrap();
    lock_row.await;
    let results = store.write_batch(&writes).await.unwrap();
    assert!(
        matches!(results[..], [Some(Written::At(_)), None, Some(Written::Conflict)]),
        "{results:?}"
    );
    for value in [writes[1].value.clone(), None] {
        let alone = [KeyWrite { value, ..writes[1].clone() }];
        assert_eq!(store.write_batch(&alone).await.unwrap(), [None]);
    }
    assert_eq!(store.write_batch(&writes[..1]).await.unwrap(), [Some(Written::Conflict)]);
    let large = Some(Bytes::from(vec![7; store.capabilities().value_bytes_max]));
    let large = [KeyWrite { value: large, ..next_write(store, "free").await }];
    assert!(matches!(store.write_batch(&large).await.unwrap()[..], [Some(Written::At(_))]));
    assert!(store.capabilities().calls.skips_locked_rows);
    assert_eq!(text(store, "locked").await, "first");
}

#[tokio::test]
async fn a_postgres_batch_skips_a_locked_row() {
    let database = POSTGRES.new_database();
    let store = open(&*POSTGRES, POSTGRES.port, &database, "").await;
    let mut holder = postgres_session(&database).await;
    check_locked_row(
        &*store,
        holder.execute("BEGIN; SELECT FROM tenure.kv WHERE key = 'locked' FOR UPDATE"),
    )
    .await;
}

#[tokio::test]
async fn a_mariadb_batch_skips_a_locked_row() {
    let database = MARIADB.new_database();
    let store = open(&*MARIADB, MARIADB.port, &database, "").await;
    let mut holder =
        MySqlConnection::connect(&address(&*MARIADB, &MARIADB.login(), &database)).await.unwrap();
    check_locked_row(
        &*store,
        holder.execute("BEGIN; SELECT rev FROM tenure_kv WHERE `key` = 'locked' FOR UPDATE"),
    )
    .await;
}

#[tokio::test]
async fn a_batch_loses_to_a_program_that_creates_the_key_meanwhile() {
    let database = POSTGRES.new_database();
    let store = open(&*POSTGRES, POSTGRES.port, &database, "?timeout=60").await;
    let writes = [next_write(&*store, "locks/a").await, next_write(&*store, "locks/b").await];
    let mut other = postgres_session(&database).await;
    let create = "BEGIN; UPDATE tenure.feed SET n = 1 WHERE p = 15; \
                  INSERT INTO tenure.kv VALUES ('locks/a', 1, 'first')";
    other.execute(create).await.unwrap();
    let commit = async {
        let waiting =
            "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        wait_until(async || count(&*POSTGRES, &database, waiting) > 0).await;
        other.execute("COMMIT").await.unwrap();
    };
    let results = tokio::join!(store.write_batch(&writes), commit).0.unwrap();
    assert!(matches!(results[..], [Some(Written::Conflict), Some(Written::At(_))]), "{results:?}");
    assert_eq!(text(&*store, "locks/a").await, "first");
    assert_eq!(count(&*POSTGRES, &database, "tenure.feed WHERE n = 1"), 2);
}

async fn check_outdated_floor(server: &impl Database, feed: &str) {
    let database = new_database_with_tables(server).await;
    server.run(&database, &format!("UPDATE {feed} SET n = 9, low = 9"));
    let store = open(server, server.port(), &database, "").await;
    let above =
        async |name, floor| KeyWrite { floor: Some(floor), ..next_write(&*store, name).await };
    let results = store.write_batch(&[above("a", 8).await, above("b", 9).await]).await.unwrap();
    assert!(matches!(results[..], [Some(Written::Conflict), Some(Written::At(_))]), "{results:?}");
}

#[tokio::test]
async fn an_outdated_floor_conflicts_in_a_batch() {
    check_outdated_floor(&*POSTGRES, "tenure.feed").await;
    check_outdated_floor(&*MARIADB, "tenure_feed").await;
}

#[tokio::test]
async fn a_watch_reads_own_writes_only_after_those_of_others() {
    let database = POSTGRES.new_database();
    let store = open(&*POSTGRES, POSTGRES.port, &database, "").await;
    let other = open(&*POSTGRES, POSTGRES.port, &database, "").await;
    let mut watch = store.watch(all(), current_cursor(&*store).await);
    create(&*store, "k").await;
    in_time(watch.next()).await.unwrap().unwrap();
    for writer in [&*store, &*other, &*store] {
        next_write(writer, "k").await.send_alone(writer).await.unwrap();
    }
    POSTGRES.run(&database, "UPDATE tenure.change SET value = 'read'");
    for (previous, text) in [(1, "second"), (2, "read"), (3, "read")] {
        let change = in_time(watch.next()).await.unwrap().unwrap();
        assert_eq!((change.previous, change.value), (Some(previous), value(text)));
    }
}

/// Runs short programs that write `locks/a`, until one has trimmed so that `is_done` holds.
async fn trim_until(
    server: &impl Database,
    database: &str,
    feed: &str,
    is_done: impl Fn() -> bool,
) {
    wait_until(async || {
        server.run(database, &format!("UPDATE {feed} SET n = n | 255"));
        let store = open(server, server.port(), database, "?changes=16").await;
        next_write(&*store, "locks/a").await.send_alone(&*store).await.unwrap();
        is_done()
    })
    .await;
}

#[tokio::test]
async fn short_programs_trim() {
    let database = new_database_with_tables(&*MARIADB).await;
    let is_done = || count(&*MARIADB, &database, "tenure_change WHERE n = 256") == 0;
    trim_until(&*MARIADB, &database, "tenure_feed", is_done).await;
}

#[tokio::test]
async fn values_are_stored_once_and_survive_trimming() {
    let database = database_of_version_1().await;
    let store = open(&*POSTGRES, POSTGRES.port, &database, "").await;
    // All keys are in the partition of `locks/a`. Its reference is the byte 255.
    let rows = [
        ("locks/!", vec![255]),
        ("locks/1", vec![]),
        ("locks/A", vec![255]),
        ("locks/Q", vec![7; 100_000]),
        ("locks/q", b"locked".to_vec()),
    ];
    let rows = rows.map(|(name, value)| (key(name), Bytes::from(value)));
    for (key, value) in &rows {
        store.write_if(key, Some(value.clone()), Expected::Absent).await.unwrap();
        store.upgrade_layout().await.unwrap();
    }
    let check = async || {
        let listed = store.list(&all(), Page { after: None, limit: 10 }).await.unwrap().rows;
        for (key, value) in &rows {
            let Ok(Found::Row(row)) = store.get(key).await else { panic!("{key}") };
            assert!(row.value == value && listed.contains(&(key.clone(), row)), "{key}");
        }
    };
    let changes = || count(&*POSTGRES, &database, "tenure.change WHERE n < 256");
    assert_eq!(count(&*POSTGRES, &database, "tenure.kv WHERE length(value) = 1"), 5);
    check().await;

    let mut holder = postgres_session(&database).await;
    holder.execute("BEGIN; SELECT FROM tenure.kv WHERE key = 'locks/q' FOR UPDATE").await.unwrap();
    trim_until(&*POSTGRES, &database, "tenure.feed", || changes() <= 1).await;
    check().await;
    holder.execute("COMMIT").await.unwrap();
    trim_until(&*POSTGRES, &database, "tenure.feed", || changes() == 0).await;
    check().await;
}

#[tokio::test]
async fn upgraded_tables_have_the_columns_of_new_ones() {
    let columns = |database: &str| {
        let select = "SELECT table_name, column_name, column_default, is_nullable \
                      FROM information_schema.columns WHERE table_schema = 'tenure' ORDER BY 1, 2";
        POSTGRES.run(database, select)
    };
    let (old, new) = (database_of_version_1().await, new_database_with_tables(&*POSTGRES).await);
    assert_ne!(columns(&old), columns(&new));
    open(&*POSTGRES, POSTGRES.port, &old, "").await.upgrade_layout().await.unwrap();
    assert_eq!(columns(&old), columns(&new));
}

#[tokio::test]
async fn a_user_who_does_not_own_the_tables_keeps_their_version() {
    let database = database_of_version_1().await;
    let grant = "CREATE ROLE guest LOGIN PASSWORD 'p'; GRANT USAGE ON SCHEMA tenure TO guest; \
                 GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA tenure TO guest";
    POSTGRES.run(&database, grant);
    let store = tenure_store::open(&address(&*POSTGRES, "guest:p", &database).parse().unwrap())
        .await
        .unwrap();
    store.upgrade_layout().await.unwrap();
    store.write_batch(&[next_write(&*store, "k").await]).await.unwrap();
    assert_eq!(count(&*POSTGRES, &database, "tenure.kv WHERE value = 'second'"), 1);
}

#[tokio::test]
async fn a_user_who_cannot_create_the_procedure_works_without_batches() {
    let database = new_database_with_tables(&*MARIADB).await;
    let grant = "DROP PROCEDURE tenure_write_batch; CREATE USER guest IDENTIFIED BY 'p'; \
                 GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON * TO guest";
    MARIADB.run(&database, grant);
    let url = address(&*MARIADB, "guest:p", &database).parse().unwrap();
    let store = tenure_store::open(&url).await.unwrap();
    assert_eq!(store.capabilities().calls.batch_keys_max, 1);
    create(&*store, "k").await;
    drop(open(&*MARIADB, MARIADB.port, &database, "").await);
    assert!(tenure_store::open(&url).await.unwrap().capabilities().calls.batch_keys_max > 1);
}
