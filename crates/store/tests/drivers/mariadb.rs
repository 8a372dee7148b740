//! MariaDB: the fixture of the conformance suite, and failures of servers.

use std::sync::{Arc, LazyLock};

use futures::StreamExt;
use tenure_store::conformance::Fixture;
use tenure_store::{
    Event, Expected, Found, OpenError, Page, Store, StoreError, Topic, WatchError, Written,
};
use tenure_test_databases::mariadb::MariaDb;

use crate::operations::{
    all, create, current_cursor, in_time, key, text, value, write_until_resolved,
};
use crate::sql::{self, Database, open, url};
use crate::watches::{assert_dropped_watches_end, polls};

/// The server for all tests that do not break it.
pub(crate) static SERVER: LazyLock<MariaDb> = LazyLock::new(start);

fn start() -> MariaDb {
    MariaDb::start(&[]).unwrap()
}

impl Database for MariaDb {
    const DRIVER: &'static str = "mysql";
    const META: &'static str = "tenure_meta";
    fn port(&self) -> u16 {
        self.port
    }
    fn login(&self) -> String {
        MariaDb::login(self)
    }
    fn new_database(&self) -> String {
        self.fresh_database().unwrap()
    }
    fn run(&self, database: &str, statement: &str) -> String {
        self.sql(database, statement).unwrap()
    }
    fn kill(&self) {
        self.server.kill().unwrap();
    }
    fn start_again(&self) {
        MariaDb::start_again(self).unwrap();
    }
}

pub(crate) async fn fixture() -> Fixture {
    static DATABASE: LazyLock<String> = LazyLock::new(|| SERVER.new_database());
    let (one, two) = (
        open(&*SERVER, SERVER.port, &DATABASE, "").await,
        open(&*SERVER, SERVER.port, &DATABASE, "").await,
    );
    super::fixture(one, two)
}

#[tokio::test]
async fn acknowledged_writes_and_watches_survive_a_crash() {
    sql::check_crash(&start(), false).await;
}

#[tokio::test]
async fn a_watch_survives_a_disconnect() {
    sql::check_disconnect(&*SERVER).await;
}

#[tokio::test]
async fn a_lost_response_is_unknown_until_a_write_resolves_it() {
    sql::check_lost_response(&*SERVER).await;
}

#[tokio::test]
async fn a_late_write_loses_to_the_write_that_resolved_it() {
    sql::check_late_write(&*SERVER).await;
}

#[tokio::test]
async fn a_silent_server_causes_a_timeout() {
    sql::check_silent_server(&*SERVER).await;
}

#[tokio::test]
async fn a_paused_server_causes_a_timeout() {
    let server = start();
    let database = sql::new_database_with_tables(&server).await;
    let store = open(&server, server.port, &database, sql::SHORT_TIMEOUT).await;
    server.server.pause().unwrap();
    assert!(matches!(store.get(&key("k")).await, Err(StoreError::Unavailable(_))));
    server.server.resume().unwrap();
    write_until_resolved(&*store, "after", Expected::Absent).await;
}

#[tokio::test]
async fn a_wrong_password_is_reported() {
    sql::check_wrong_password(&*SERVER).await;
}

#[tokio::test]
async fn a_missing_database_is_reported() {
    sql::check_missing_database(&*SERVER).await;
}

#[tokio::test]
async fn tables_of_another_version_are_not_modified() {
    sql::check_other_version(&*SERVER).await;
}

#[tokio::test]
async fn a_new_database_can_be_opened_concurrently() {
    sql::check_concurrent_open(&*SERVER).await;
}

#[tokio::test]
async fn a_cursor_before_trimmed_changes_causes_a_resync() {
    sql::check_trimmed_cursor(&*SERVER).await;
}

#[tokio::test]
async fn restoring_a_backup_causes_a_resync() {
    sql::check_restored_backup(&*SERVER, "tenure_feed").await;
}

#[tokio::test]
async fn the_server_id_that_earlier_versions_stored_is_no_failover() {
    let database = SERVER.new_database();
    let before = create(&*open(&*SERVER, SERVER.port, &database, "").await, "k").await;
    let id = "MD5(CONCAT_WS(':', @@hostname, @@port, @@server_id))";
    SERVER.run(&database, &format!("UPDATE tenure_meta SET value = {id} WHERE name = 'server'"));
    let next = open(&*SERVER, SERVER.port, &database, "").await;
    let Written::At(after) = write_until_resolved(&*next, "k", Expected::Revision(before)).await
    else {
        panic!("another writer changed it")
    };
    assert_eq!(after.order(), before.order() + 1);
}

#[tokio::test]
async fn revisions_jump_after_a_failover() {
    let database = SERVER.new_database();
    let store = open(&*SERVER, SERVER.port, &database, "").await;
    let before = create(&*store, "k").await;
    SERVER.run(&database, "UPDATE tenure_meta SET value = 'another one' WHERE name = 'server'");
    // New stores connect to the current primary; connected ones have not moved.
    let next = open(&*SERVER, SERVER.port, &database, "").await;
    let Written::At(after) = write_until_resolved(&*next, "k", Expected::Revision(before)).await
    else {
        panic!("another writer changed it")
    };
    assert!(after.order() > before.order() + (1 << 20), "{after:?} after {before:?}");
    let next = open(&*SERVER, SERVER.port, &database, "").await;
    let Written::At(last) = write_until_resolved(&*next, "k", Expected::Revision(after)).await
    else {
        panic!("another writer changed it")
    };
    assert_eq!(last.order(), after.order() + 1, "logged more than once");
}

#[tokio::test]
async fn the_defaults_of_sessions_do_not_matter() {
    let server = start();
    for default in [
        "sql_safe_updates = 1",
        "completion_type = CHAIN",
        "completion_type = 'RELEASE'",
        "sql_select_limit = 1",
        "max_join_size = 1",
        "sql_mode = 'ORACLE,EMPTY_STRING_IS_NULL'",
    ] {
        let database = server.new_database();
        server.run("", &format!("SET GLOBAL {default}"));
        let store = open(&server, server.port, &database, "").await;
        let before = create(&*store, "a").await;
        server.run(&database, "UPDATE tenure_meta SET value = 'failed over' WHERE name = 'server'");
        let store = open(&server, server.port, &database, "").await;
        let written = store.write_if(&key("a"), value(""), Expected::Revision(before)).await;
        assert!(matches!(written, Ok(Written::At(_))), "{default}: {written:?}");
        create(&*store, "b").await;
        assert_eq!(text(&*store, "a").await, "", "{default}");
        store.latest_cursor().await.unwrap();
        let listed = store.list(&all(), Page { after: None, limit: 9 }).await.unwrap();
        assert_eq!(listed.rows.len(), 2, "{default}");
        let name = default.split(' ').next().unwrap();
        server.run("", &format!("SET GLOBAL {name} = DEFAULT"));
    }
}

#[tokio::test]
async fn a_locked_row_is_unavailable() {
    use sqlx::{ConnectOptions, Connection, Executor};
    let database = sql::new_database_with_tables(&*SERVER).await;
    let store = open(&*SERVER, SERVER.port, &database, "?timeout=4").await;
    create(&*store, "k").await;
    let options = sqlx::mysql::MySqlConnectOptions::new()
        .host("127.0.0.1")
        .port(SERVER.port)
        .username("tenure")
        .password(&SERVER.password)
        .database(&database);
    let mut holder = options.connect().await.unwrap();
    holder.execute("START TRANSACTION").await.unwrap();
    holder.execute("SELECT * FROM tenure_feed FOR UPDATE").await.unwrap();
    let held = store.write_if(&key("held"), Some("v".into()), Expected::Absent).await;
    assert!(matches!(held, Err(StoreError::Unavailable(_))), "{held:?}");
    holder.close().await.unwrap();
    write_until_resolved(&*store, "held", Expected::Absent).await;
}

#[tokio::test]
async fn a_server_that_does_not_sync_is_refused() {
    let server = MariaDb::start(&["--innodb-flush-log-at-trx-commit=2"]).unwrap();
    let opened = tenure_store::open(&url(&server, server.port, &server.new_database(), "")).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("opened") };
    assert!(why.contains("innodb_flush_log_at_trx_commit"), "{why}");
    server.sql("", "SET GLOBAL innodb_flush_log_at_trx_commit = 1, GLOBAL read_only = 1").unwrap();
    let opened = tenure_store::open(&url(&server, server.port, &server.new_database(), "")).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("opened") };
    assert!(why.contains("read-only"), "{why}");
}

#[tokio::test]
async fn tls_certificates_are_verified() {
    let certificate = sql::certificate();
    let file = |option, name| format!("--{option}={}", certificate.path().join(name).display());
    let settings = [file("ssl-cert", "cert.pem"), file("ssl-key", "key.pem")];
    let server = MariaDb::start(&settings.each_ref().map(String::as_str)).unwrap();
    sql::check_tls(&server, &SERVER, certificate.path()).await;
}

/// A primary that a replica can follow.
fn primary() -> MariaDb {
    MariaDb::start(&["--server-id=1", "--log-bin", "--sync-binlog=1"]).unwrap()
}

async fn open_both(one: &MariaDb, two: &MariaDb, database: &str) -> Arc<dyn Store> {
    let (login, one, two) = (one.login(), one.port, two.port);
    let url = format!("mysql://{login}@127.0.0.1:{one},127.0.0.1:{two}/{database}");
    tenure_store::open(&url.parse().unwrap()).await.unwrap()
}

#[tokio::test]
async fn all_connections_follow_a_planned_switchover() {
    let old = primary();
    let new = old.replica().unwrap();
    let database = old.new_database();
    let (writer, reader) =
        (open_both(&old, &new, &database).await, open_both(&old, &new, &database).await);
    let first = create(&*writer, "k").await;
    let mut watch = reader.watch(all(), current_cursor(&*reader).await);
    // Concurrently, so that there are many connections to the old primary.
    for store in [&writer, &reader] {
        futures::future::join_all((0..8).map(|_| text(&**store, "k"))).await;
    }
    old.hand_over(&new).unwrap();

    let written = writer.write_if(&key("k"), value("second"), Expected::Revision(first)).await;
    let Ok(Written::At(second)) = written else { panic!("{written:?}") };
    assert!(second > first, "{second:?} after {first:?}");
    let name = key("k");
    for _ in 0..2 {
        let read = futures::future::join_all((0..8).map(|_| reader.get(&name))).await;
        for found in read {
            let Ok(Found::Row(row)) = found else { panic!("{found:?}") };
            assert_eq!(row.value, "second", "the old primary answered");
        }
    }
    let listed = reader.list(&all(), Page { after: None, limit: 10 }).await.unwrap();
    assert_eq!(listed.rows[0].1.value, "second");
    // The new primary may lack changes, so watches must read everything again.
    assert_eq!(in_time(watch.next()).await, Some(Err(WatchError::Resync)));
}

#[tokio::test]
async fn a_privileged_user_does_not_write_to_a_read_only_server() {
    let server = start();
    server.sql("", "GRANT ALL ON *.* TO tenure").unwrap();
    let database = server.new_database();
    let store = open(&server, server.port, &database, "").await;
    let first = create(&*store, "k").await;
    let other = open(&server, server.port, &database, "").await;
    assert_eq!(text(&*other, "k").await, "first");
    server.sql("", "SET GLOBAL read_only = 1").unwrap();
    let expected = Expected::Revision(first);
    let batch = [tenure_store::KeyWrite { key: key("k"), value: None, expected, floor: None }];
    assert!(matches!(other.write_batch(&batch).await, Err(StoreError::Unavailable(_))));
    for (name, over) in [("k", Expected::Revision(first)), ("new", Expected::Absent)] {
        let written = store.write_if(&key(name), value("late"), over).await;
        assert!(matches!(written, Err(StoreError::Unavailable(_))), "{written:?}");
        let deleted = store.write_if(&key(name), None, over).await;
        assert!(matches!(deleted, Err(StoreError::Unavailable(_))), "{deleted:?}");
    }
    let topic = Topic::new("t").unwrap();
    let published = store.publish(&topic, "late".into()).await;
    assert!(matches!(published, Err(StoreError::Unavailable(_))), "{published:?}");
    server.sql("", "SET GLOBAL read_only = 0").unwrap();
    assert_eq!(text(&*store, "k").await, "first");
}

#[tokio::test]
async fn only_a_user_who_cannot_write_reads_without_a_barrier() {
    let database = SERVER.new_database();
    create(&*open(&*SERVER, SERVER.port, &database, "").await, "k").await;
    for (user, on_changes, can_read) in [
        ("reader", "SELECT", true),
        ("writer", "INSERT, UPDATE", true),
        ("inserter", "INSERT", false),
    ] {
        let grants = format!(
            "CREATE USER {user}; GRANT SELECT, EXECUTE ON {database}.* TO {user}; \
             GRANT {on_changes} ON {database}.tenure_change TO {user}"
        );
        SERVER.run("", &grants);
        let url = format!("mysql://{user}@127.0.0.1:{}/{database}", SERVER.port);
        let store = tenure_store::open(&url.parse().unwrap()).await.unwrap();
        assert_eq!(store.get(&key("k")).await.is_ok(), can_read, "{user}");
    }
}

#[tokio::test]
async fn an_unsupported_login_plugin_is_reported() {
    let server = start();
    let made = "INSTALL SONAME 'auth_ed25519'; CREATE USER other IDENTIFIED VIA ed25519 USING PASSWORD('p')";
    server.sql("", made).unwrap();
    let url = format!("mysql://other:p@127.0.0.1:{}/{}", server.port, server.new_database());
    let opened = tenure_store::open(&url.parse().unwrap()).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("{:?}", opened.err()) };
    assert!(why.contains("caching_sha2_password"), "{why}");
}

#[tokio::test]
async fn a_floor_read_before_a_failover_conflicts() {
    sql::check_outdated_floor(&*SERVER, "server").await;
}

#[tokio::test]
async fn full_table_is_recognised_in_any_language() {
    let database = SERVER.new_database();
    let store = open(&*SERVER, SERVER.port, &database, "").await;
    let trigger = "CREATE TRIGGER no_space BEFORE INSERT ON tenure_kv FOR EACH ROW \
        SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1114, MESSAGE_TEXT = 'Tabelle ist voll'";
    SERVER.run(&database, trigger);
    let error = store.write_if(&key("k"), value("v"), Expected::Absent).await.unwrap_err();
    assert!(error.is_full() && !error.is_unknown(), "{error}");
}

fn read_status(server: &MariaDb, counter: &str) -> usize {
    let status = server.run("", &format!("SHOW GLOBAL STATUS LIKE '{counter}'"));
    status.split_whitespace().last().unwrap().parse().unwrap()
}

#[tokio::test]
async fn dropped_watches_end() {
    let server = start();
    let database = server.new_database();
    let store = open(&server, server.port, &database, "").await;
    let selects = async || read_status(&server, "Com_select");
    assert_dropped_watches_end(&*store, async || polls(&selects).await).await;
}

#[tokio::test]
async fn watches_and_subscriptions_create_no_temporary_table_on_disk() {
    let server = start();
    let database = server.new_database();
    let writer = open(&server, server.port, &database, "").await;
    let reader = open(&server, server.port, &database, "").await;
    let topic = Topic::new("t").unwrap();
    let mut events = reader.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
    let mut watch = reader.watch(all(), current_cursor(&*reader).await);
    let before = read_status(&server, "Created_tmp_disk_tables");

    create(&*writer, "k").await;
    assert_eq!(in_time(watch.next()).await.unwrap().unwrap().value, value("first"));
    writer.publish(&topic, "news".into()).await.unwrap();
    assert_eq!(
        in_time(events.next()).await,
        Some(Event::Message { topic, message: "news".into() })
    );
    assert_eq!(read_status(&server, "Created_tmp_disk_tables"), before);
}
