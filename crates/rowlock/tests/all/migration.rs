//! Migration of a user's table to lockable rows, and back.

use std::sync::LazyLock;
use std::time::Duration;

use tenure_rowlock::{AtomicKey, Error, Migration, News, Rows};
use tenure_store::{SqlDatabase, StoreError};
use tenure_test_databases::mariadb::MariaDb;

use crate::fixture::{Fixture, MARIADB, POSTGRES, Server, ours};

const VOLUME: &str = "CREATE TABLE volume (id INTEGER PRIMARY KEY, size INTEGER)";

pub(crate) async fn migration_can_be_undone(fixture: Fixture) {
    let database = &fixture.database;
    fixture.run(VOLUME).await;
    fixture.run("INSERT INTO volume VALUES (1, 10)").await;
    let planned = database.migration("volume", "id").await.unwrap();
    let mut done = Vec::new();
    database.apply(&planned, |statement| done.push(statement.to_owned())).await.unwrap();
    assert_eq!(done, planned.statements());
    assert!(database.migration("volume", "id").await.unwrap().statements().is_empty());
    assert_eq!(database.lockable_tables().await.unwrap(), ["resource", "volume"]);

    let rows = fixture.engine().await.rows("volume", "id").await.unwrap();
    let mut row = ours(rows.take(1).await.unwrap());
    let refused = database.undoing("volume", "id").await.unwrap_err().to_string();
    assert!(refused.starts_with("volume: cannot undo: 1 row is held"), "{refused}");
    row.release().await.unwrap();

    for (table, engines_are_left) in [("volume", true), ("resource", false)] {
        let undoing = database.undoing(table, "id").await.unwrap();
        database.apply(&undoing, |_| {}).await.unwrap();
        assert_eq!(database.engines().await.is_ok(), engines_are_left, "after {table}");
    }
    assert!(database.lockable_tables().await.unwrap().is_empty());
    // The registry was dropped with the last lockable table, so it is planned again.
    let again = database.migration("volume", "id").await.unwrap();
    assert_eq!(again.statements().len(), planned.statements().len() + 1);
    assert_eq!(
        fixture.texts("SELECT CAST(size AS CHAR(2)) FROM volume").await,
        [Some("10".into())]
    );
}

pub(crate) async fn unsuitable_tables_are_refused_with_the_reason(fixture: Fixture) {
    fixture.run(VOLUME).await;
    fixture.run("CREATE VIEW big AS SELECT * FROM volume WHERE size > 100").await;
    fixture.run("CREATE TABLE taken (id INTEGER PRIMARY KEY, engine_id INTEGER)").await;
    fixture.run("CREATE TABLE pair (a INTEGER, b INTEGER, PRIMARY KEY (a, b))").await;
    for (table, id, hint) in [
        ("pair", "a", "not unique"),
        ("nowhere", "id", "no such table"),
        ("volume", "size", "not unique"),
        ("volume", "uuid", "id, size"),
        ("big", "id", "view"),
        ("taken", "id", "engine_id"),
    ] {
        let refused = fixture.database.migration(table, id).await;
        let Err(Error::Unfit { why, .. }) = refused else { panic!("{table}: {refused:?}") };
        assert!(why.to_lowercase().contains(hint), "{table}: {why}");
    }
    let unfit = fixture.engine().await.rows("volume", "id").await;
    assert!(unfit.unwrap_err().to_string().contains("tenure rowlock migrate"));
}

/// Heat's migration of 2015 created these columns.
pub(crate) async fn existing_heat_columns_are_used(fixture: Fixture) {
    fixture.run(VOLUME).await;
    fixture.run("ALTER TABLE volume ADD COLUMN engine_id VARCHAR(36)").await;
    fixture.run("ALTER TABLE volume ADD COLUMN atomic_key INTEGER").await;
    fixture.run("INSERT INTO volume VALUES (1, 10, NULL, 41)").await;
    let planned = fixture.database.migration("volume", "id").await.unwrap();
    assert!(planned.statements().iter().all(|statement| !statement.contains("ADD COLUMN")));
    fixture.database.apply(&planned, |_| {}).await.unwrap();
    let rows = fixture.engine().await.rows("volume", "id").await.unwrap();
    let row = ours(rows.take(1).await.unwrap());
    assert_eq!(row.atomic_key(), AtomicKey::new(42));
}

pub(crate) async fn undoing_keeps_the_columns_of_other_programs(fixture: Fixture) {
    let database = &fixture.database;
    for (table, columns, kept) in [
        ("one", "engine_id VARCHAR(36)", &["engine_id"][..]),
        ("two", "atomic_key BIGINT", &["atomic_key"]),
        (
            "three",
            "engine_id VARCHAR(36) NULL, atomic_key BIGINT NULL",
            &["atomic_key", "engine_id"],
        ),
    ] {
        fixture.run(&format!("CREATE TABLE {table} (id INTEGER PRIMARY KEY, {columns})")).await;
        database.apply(&database.migration(table, "id").await.unwrap(), |_| {}).await.unwrap();
        let undoing = database.undoing(table, "id").await.unwrap();
        assert_eq!(undoing.kept_columns(), kept);
        database.apply(&undoing, |_| {}).await.unwrap();
        fixture.run(&format!("SELECT {} FROM {table}", kept.join(", "))).await;
    }
    assert_eq!(database.lockable_tables().await.unwrap(), ["resource", "three"]);
}

/// Names that contain quotes of all kinds.
pub(crate) async fn tables_and_columns_may_have_any_name(fixture: Fixture) {
    let quoted = |name: &str| match fixture.server {
        Server::MariaDb(_) => format!("`{}`", name.replace('`', "``")),
        _ => format!("\"{}\"", name.replace('"', "\"\"")),
    };
    let (table, id, column) = ("select'\"`;--", "the\\ 'id\"`", "$1 ? 'ü");
    let columns = format!("{} INTEGER PRIMARY KEY, {} INTEGER", quoted(id), quoted(column));
    fixture.run(&format!("CREATE TABLE {} ({columns})", quoted(table))).await;
    fixture.run(&format!("INSERT INTO {} VALUES (1, 1)", quoted(table))).await;
    let migration = fixture.database.migration_with_changes(table, id).await.unwrap();
    fixture.database.apply(&migration, |_| {}).await.unwrap();
    let again = fixture.database.migration_with_changes(table, id).await.unwrap();
    assert!(again.statements().is_empty(), "{again:?}");
    let mut changes = fixture.database.changes(table, None).await.unwrap();
    let rows: Rows = fixture.engine().await.rows(table, id).await.unwrap();
    ours(rows.take(1).await.unwrap()).release_with([(column, 2)]).await.unwrap();
    let News::Changes(received) = changes.next(Duration::ZERO).await.unwrap() else {
        panic!("none")
    };
    let new: serde_json::Value = serde_json::from_str(received[1].new.as_ref().unwrap()).unwrap();
    assert_eq!((&new[id], &new[column]), (&1.into(), &2.into()));
    let undoing = fixture.database.undoing(table, id).await.unwrap();
    fixture.database.apply(&undoing, |_| {}).await.unwrap();
    assert_eq!(fixture.database.lockable_tables().await.unwrap(), ["resource"]);
}

/// `gen_random_uuid()` came with PostgreSQL 13.
#[tokio::test(flavor = "multi_thread")]
async fn changes_work_on_postgres_without_gen_random_uuid() {
    let fixture = Fixture::new(&POSTGRES).await;
    fixture.run("ALTER FUNCTION pg_catalog.gen_random_uuid() RENAME TO not_there_yet").await;
    let mut feeds = Vec::new();
    for _ in 0..2 {
        let keeping = fixture.database.migration_with_changes("resource", "id").await.unwrap();
        fixture.database.apply(&keeping, |_| {}).await.unwrap();
        feeds.extend(fixture.texts("SELECT id FROM resource_feed").await);
        let forgetting = fixture.database.undoing_changes("resource").await.unwrap();
        fixture.database.apply(&forgetting, |_| {}).await.unwrap();
    }
    assert!(feeds[0] != feeds[1] && feeds[0].as_ref().unwrap().len() == 32, "{feeds:?}");
}

/// Runs the statements as any other client would.
async fn run_by_hand(fixture: &Fixture, migration: &Migration) {
    for statement in migration.statements() {
        fixture.run(statement).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_without_instant_alter_become_lockable() {
    let fixture = Fixture::new(&MARIADB).await;
    let table = "(id INTEGER PRIMARY KEY, name VARCHAR(200)";
    fixture.run(&format!("CREATE TABLE packed {table}) ROW_FORMAT=COMPRESSED")).await;
    fixture.run(&format!("CREATE TABLE words {table}, FULLTEXT (name))")).await;
    let database = &fixture.database;
    let planned = database.migration("packed", "id").await.unwrap();
    database.apply(&planned, |_| {}).await.unwrap();
    // The server would block writers while it copies this table, so its owner must run the statements.
    for to_lockable in [true, false] {
        let planned = match to_lockable {
            true => database.migration("words", "id").await.unwrap(),
            false => database.undoing("words", "id").await.unwrap(),
        };
        let refused = database.apply(&planned, |done| panic!("{done}")).await.unwrap_err();
        assert!(refused.to_string().contains("FULLTEXT"), "{refused}");
        run_by_hand(&fixture, &planned).await;
        let is_lockable = database.lockable_tables().await.unwrap().contains(&"words".to_owned());
        assert_eq!(is_lockable, to_lockable);
    }
}

/// The default of MySQL.
static WITH_BINARY_LOG: LazyLock<Server> =
    LazyLock::new(|| Server::MariaDb(MariaDb::start(&["--log-bin=log", "--server-id=1"]).unwrap()));

#[tokio::test(flavor = "multi_thread")]
async fn missing_trigger_privilege_is_detected_before_the_first_change() {
    let fixture = Fixture::bare(&WITH_BINARY_LOG).await;
    let database = &fixture.database;
    let planned = database.migration_with_changes("resource", "id").await.unwrap();
    let refused = database.apply(&planned, |done| panic!("{done}")).await.unwrap_err();
    assert!(refused.to_string().contains("log_bin_trust_function_creators=1"), "{refused}");
    assert_eq!(database.migration_with_changes("resource", "id").await.unwrap(), planned);
    // The server's own refusal is reported as certain, too.
    let sql = SqlDatabase::open(&fixture.url.parse().unwrap()).await.unwrap();
    let trigger = "CREATE TRIGGER t AFTER INSERT ON resource FOR EACH ROW SET @a = 1".to_owned();
    let refused = sql.alter(&[trigger], &mut |_| {}).await;
    assert!(matches!(refused, Err(StoreError::Refused(_))), "{refused:?}");

    let Server::MariaDb(server) = &*WITH_BINARY_LOG else { unreachable!("it is one") };
    let at_once = "SHOW GLOBAL STATUS LIKE 'innodb_instant_alter_column'";
    let before = server.sql("", at_once).unwrap();
    server.sql("", "SET GLOBAL log_bin_trust_function_creators = 1").unwrap();
    database.apply(&planned, |_| {}).await.unwrap();
    assert_ne!(server.sql("", at_once).unwrap(), before, "the table was copied");
}

#[tokio::test(flavor = "multi_thread")]
async fn held_rows_are_listed_across_pages() {
    let fixture = Fixture::new(&POSTGRES).await;
    fixture.run("CREATE TABLE volume (id BIGINT PRIMARY KEY)").await;
    let migration = fixture.database.migration("volume", "id").await.unwrap();
    fixture.database.apply(&migration, |_| {}).await.unwrap();
    fixture.run("INSERT INTO volume SELECT n, 'somebody' FROM generate_series(1, 2500) n").await;
    let held = fixture.database.held_rows("volume").await.unwrap();
    assert!(held.iter().map(|row| row.id.parse::<i32>().unwrap()).eq(1..=2500));
}
