//! PostgreSQL: the fixture of the conformance suite, and failures of servers.

use std::sync::{Arc, LazyLock};

use futures::StreamExt;
use tenure_store::conformance::Fixture;
use tenure_store::{
    Event, Expected, OpenError, Store, StoreError, Survives, Topic, WatchError, Written,
};
use tenure_test_databases::postgres::Postgres;

use crate::operations::{
    all, create, current_cursor, in_time, key, text, value, wait_until, write_until_resolved,
};
use crate::sql::{self, Database, open, url};
use crate::watches::assert_dropped_watches_end;

/// The server for all tests that do not break it.
pub(crate) static SERVER: LazyLock<Postgres> = LazyLock::new(start);

fn start() -> Postgres {
    Postgres::start(&[]).unwrap()
}

impl Database for Postgres {
    const DRIVER: &'static str = "postgres";
    const META: &'static str = "tenure.meta";
    fn port(&self) -> u16 {
        self.port
    }
    fn login(&self) -> String {
        Postgres::login(self)
    }
    fn new_database(&self) -> String {
        self.fresh_database().unwrap()
    }
    fn run(&self, database: &str, statement: &str) -> String {
        self.sql(database, statement).unwrap()
    }
    fn kill(&self) {
        Postgres::kill(self).unwrap();
    }
    fn start_again(&self) {
        Postgres::start_again(self).unwrap();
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

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_that_replaces_the_last_one_misses_nothing() {
    let store = open(&*SERVER, SERVER.port, &SERVER.new_database(), "").await;
    let topic = Topic::new("t").unwrap();
    for round in 0..100 {
        let mut listener = store.subscribe(vec![topic.clone()]);
        assert_eq!(in_time(listener.next()).await, Some(Event::Listening));
        let message = bytes::Bytes::from(round.to_string());
        store.publish(&topic, message.clone()).await.unwrap();
        let received = in_time(listener.next()).await;
        assert_eq!(
            received,
            Some(Event::Message { topic: topic.clone(), message }),
            "round {round}"
        );
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_a_crash() {
    sql::check_crash(&start(), true).await;
}

#[tokio::test]
async fn a_clean_restart_is_no_loss() {
    let server = start();
    let store = open(&server, server.port, &server.new_database(), "").await;
    create(&*store, "before").await;
    server.stop().unwrap();
    server.start_again().unwrap();
    write_until_resolved(&*store, "after", Expected::Absent).await;
    assert_eq!(store.last_loss(), Some(0));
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
    sql::check_restored_backup(&*SERVER, "tenure.feed").await;
}

#[tokio::test]
async fn a_locked_row_is_unavailable() {
    use sqlx::{ConnectOptions, Connection, Executor};
    let database = sql::new_database_with_tables(&*SERVER).await;
    let store = open(&*SERVER, SERVER.port, &database, sql::SHORT_TIMEOUT).await;
    create(&*store, "k").await;
    let options = sqlx::postgres::PgConnectOptions::new_without_pgpass()
        .host("127.0.0.1")
        .port(SERVER.port)
        .username("tenure")
        .password(&SERVER.password)
        .database(&database);
    let mut holder = options.connect().await.unwrap();
    holder.execute("BEGIN").await.unwrap();
    holder.execute("SELECT FROM tenure.feed FOR UPDATE").await.unwrap();
    let held = store.write_if(&key("held"), Some("v".into()), Expected::Absent).await;
    assert!(matches!(held, Err(StoreError::Unavailable(_))), "{held:?}");
    holder.close().await.unwrap();
    write_until_resolved(&*store, "held", Expected::Absent).await;
}

#[tokio::test]
async fn a_server_that_does_not_sync_is_refused() {
    let server = Postgres::start(&["fsync=off"]).unwrap();
    let opened = tenure_store::open(&url(&server, server.port, &server.new_database(), "")).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("opened") };
    assert!(why.contains("fsync = on"), "{why}");
}

#[tokio::test]
async fn synchronous_commit_is_enabled_for_each_write() {
    let server = Postgres::start(&["synchronous_commit=off"]).unwrap();
    sql::check_crash(&server, true).await;
}

#[tokio::test]
async fn a_reload_cannot_change_the_settings_of_a_session() {
    let url = url(&*SERVER, SERVER.port, &SERVER.new_database(), "");
    let database = tenure_store::SqlDatabase::open(&url).await.unwrap();
    let text = "SELECT source FROM pg_settings \
        WHERE name IN ('synchronous_commit', 'quote_all_identifiers')";
    let sources = tenure_store::SqlStatement { text: text.into(), values: vec![] };
    let sources = database.read(&sources).await.unwrap();
    assert_eq!(sources.concat(), [Some("session".to_owned()), Some("session".to_owned())]);
}

#[tokio::test]
async fn a_synchronous_replica_takes_over_without_losing_writes() {
    let primary = start();
    let replica = primary.replica().unwrap();
    let database = primary.new_database();
    drop(open(&primary, primary.port, &database, "").await);

    let store = open_both(&primary, &replica, &database).await;
    assert_eq!(store.capabilities().survives, Survives::Failover);
    let mut watch = store.watch(all(), current_cursor(&*store).await);
    create(&*store, "kept").await;
    assert_eq!(in_time(watch.next()).await.unwrap().unwrap().key, key("kept"));
    // The replica has everything acknowledged on disk, and applies it a little later.
    in_time(async {
        while replica.sql(&database, "SELECT FROM tenure.feed").is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let opened = tenure_store::open(&url(&replica, replica.port, &database, "")).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("a replica was accepted") };
    assert!(why.contains("replica"), "{why}");

    primary.kill().unwrap();
    replica.sql("postgres", "ALTER SYSTEM SET synchronous_standby_names = ''").unwrap();
    replica.promote().unwrap();
    write_until_resolved(&*store, "after", Expected::Absent).await;
    assert_eq!(text(&*store, "kept").await, "first");
    // The new primary may lack changes, so watches must read everything again.
    assert_eq!(in_time(watch.next()).await, Some(Err(WatchError::Resync)));
}

async fn open_both(primary: &Postgres, replica: &Postgres, database: &str) -> Arc<dyn Store> {
    let (login, one, other) = (primary.login(), primary.port, replica.port);
    let both = format!("postgres://{login}@127.0.0.1:{one},127.0.0.1:{other}/{database}?timeout=4");
    tenure_store::open(&both.parse().unwrap()).await.unwrap()
}

#[tokio::test]
async fn revisions_are_not_reused_after_an_asynchronous_failover() {
    let primary = start();
    let replica = primary.replica().unwrap();
    primary.sql("postgres", "ALTER SYSTEM SET synchronous_standby_names = ''").unwrap();
    primary.sql("postgres", "SELECT pg_reload_conf()").unwrap();
    let database = primary.new_database();
    let store = open_both(&primary, &replica, &database).await;
    assert_eq!(store.capabilities().warnings, [""; 0]);
    let unprotected = open(&primary, primary.port, &database, "?lost_writes=accept").await;
    let warnings = unprotected.capabilities().warnings;
    assert!(warnings[0].contains("synchronous_standby_names"), "{warnings:?}");

    let known = create(&*store, "k").await;
    in_time(async {
        while !replica
            .sql(&database, "SELECT key FROM tenure.kv")
            .is_ok_and(|rows| !rows.is_empty())
        {
            tokio::task::yield_now().await;
        }
    })
    .await;
    replica.sql("postgres", "ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    replica.sql("postgres", "SELECT pg_reload_conf()").unwrap();
    in_time(async {
        while primary.sql("postgres", "SELECT count(*) FROM pg_stat_replication").unwrap().trim()
            != "0"
        {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let mut last = known;
    for _ in 0..5 {
        let written = store.write_if(&key("k"), value("lost"), Expected::Revision(last)).await;
        let Ok(Written::At(revision)) = written else { panic!("{written:?}") };
        last = revision;
    }

    primary.kill().unwrap();
    replica.promote().unwrap();
    let Written::At(after) = write_until_resolved(&*store, "k", Expected::Revision(known)).await
    else {
        panic!("the replica has later changes")
    };
    assert!(after.order() > last.order(), "{after:?} after {last:?}");
}

#[tokio::test]
async fn an_existing_schema_is_sufficient() {
    let database = SERVER.new_database();
    let role = format!("app_{database}");
    let made = format!(
        "CREATE ROLE {role} LOGIN PASSWORD 'app'; REVOKE CREATE ON DATABASE {database} FROM PUBLIC; \
         CREATE SCHEMA tenure AUTHORIZATION {role}"
    );
    SERVER.sql(&database, &made).unwrap();
    let url = format!("postgres://{role}:app@127.0.0.1:{}/{database}", SERVER.port);
    let store = tenure_store::open(&url.parse().unwrap()).await.unwrap();
    create(&*store, "k").await;
}

#[tokio::test]
async fn tls_certificates_are_verified() {
    let (server, certificate) = (start(), sql::certificate());
    let file = |name| certificate.path().join(name);
    server.use_certificate(&file("cert.pem"), &file("key.pem")).unwrap();
    sql::check_tls(&server, &SERVER, certificate.path()).await;
}

#[tokio::test]
async fn pgbouncer_requires_session_pooling() {
    let server = start();
    let database = server.new_database();
    let lends = server.pooler("transaction").unwrap();
    let pooled = url(&server, lends.port, &database, "");
    let mut application = tenure_store::connect_to_postgres(&pooled).await.unwrap();
    #[cfg(all(feature = "mysql", feature = "sqlite"))]
    assert!(matches!(tenure_store::SqlDatabase::open(&pooled).await, Err(OpenError::Unfit { .. })));
    let opened = tenure_store::open(&pooled).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("{:?}", opened.err()) };
    assert!(why.contains("pool_mode = session"), "{why}");
    // The pooler sets these itself for each client.
    let changed = "SELECT name FROM pg_prepared_statements UNION SELECT name FROM pg_settings WHERE source = 'session' \
                   AND name NOT IN ('application_name', 'client_encoding', 'DateStyle', 'TimeZone')";
    let changed = sqlx::raw_sql(changed).fetch_all(&mut application).await.unwrap();
    assert!(changed.is_empty(), "{changed:?}");

    let pooler = server.pooler("session").unwrap();
    let store = open(&server, pooler.port, &database, "").await;
    create(&*store, "k").await;
    let topic = Topic::new("t").unwrap();
    let mut listener = store.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(listener.next()).await, Some(Event::Listening));
    store.publish(&topic, "news".into()).await.unwrap();
    let received = Event::Message { topic, message: "news".into() };
    assert_eq!(in_time(listener.next()).await, Some(received));
}

#[tokio::test]
async fn connections_to_a_read_only_server_are_closed() {
    let server = start();
    let store = open(&server, server.port, &server.new_database(), "").await;
    create(&*store, "k").await;
    server.sql("postgres", "ALTER SYSTEM SET default_transaction_read_only = on").unwrap();
    server.sql("postgres", "SELECT pg_reload_conf()").unwrap();
    // The server's processes apply changed settings a little later.
    let why = in_time(async {
        let mut number = 0;
        loop {
            number += 1;
            let name = key(&format!("k{number}"));
            match store.write_if(&name, value("late"), Expected::Absent).await {
                Ok(_) => {}
                Err(StoreError::Unavailable(why)) => return why,
                Err(error) => panic!("{error}"),
            }
        }
    })
    .await;
    assert!(why.contains("default_transaction_read_only"), "{why}");
    let off =
        "SET default_transaction_read_only = off; ALTER SYSTEM RESET default_transaction_read_only";
    for statement in off.split("; ") {
        // Each statement in its own transaction, because a read-only transaction could not change anything.
        server.sql("postgres", statement).unwrap();
    }
    server.sql("postgres", "SELECT pg_reload_conf()").unwrap();
    write_until_resolved(&*store, "after", Expected::Absent).await;
}

#[tokio::test]
async fn pg_receivewal_is_not_a_standby() {
    let server = start();
    let _archive = server.archive().unwrap();
    let store = open(&server, server.port, &server.new_database(), "").await;
    let warnings = store.capabilities().warnings;
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[tokio::test]
async fn errors_contain_the_message_of_the_database() {
    let server = start();
    let database = server.new_database();
    let role = "CREATE ROLE app LOGIN PASSWORD 'app'; CREATE SCHEMA tenure AUTHORIZATION app";
    server.sql(&database, role).unwrap();
    let url = format!("postgres://app:app@127.0.0.1:{}/{database}", server.port);
    let store = tenure_store::open(&url.parse().unwrap()).await.unwrap();
    server.sql(&database, "REVOKE ALL ON tenure.feed FROM app").unwrap();
    let refused = store.write_if(&key("k"), value("v"), Expected::Absent).await;
    let why = "permission denied for table feed (SQLSTATE 42501)";
    assert_eq!(refused, Err(StoreError::Refused(why.into())));
}

#[tokio::test]
async fn a_floor_read_before_a_failover_conflicts() {
    sql::check_outdated_floor(&*SERVER, "start").await;
}

#[tokio::test]
async fn dropped_watches_end() {
    const LISTENERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query ~ '^(UN)?LISTEN'";
    let database = SERVER.new_database();
    let listeners = async || SERVER.run(&database, LISTENERS).trim().parse().unwrap();
    assert_dropped_watches_end(&*open(&*SERVER, SERVER.port, &database, "").await, listeners).await;
}

#[tokio::test]
async fn a_subscriber_is_not_stopped() {
    let server = Postgres::start(&["wal_level=logical"]).unwrap();
    let (source, copy) = (server.new_database(), server.new_database());
    let version =
        |database| server.run(database, "SELECT value FROM tenure.meta WHERE name = 'version'");
    server.run(&source, "CREATE PUBLICATION app FOR ALL TABLES");
    server.run(&source, "SELECT pg_create_logical_replication_slot('app', 'pgoutput')");
    let opened = tenure_store::open(&url(&server, server.port, &source, "")).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("{:?}", opened.err()) };
    assert!(why.contains("publication app"), "{why}");
    assert_eq!(server.run(&source, "SELECT to_regnamespace('tenure')").trim(), "");
    server.run(&source, "SELECT pg_drop_replication_slot('app')");

    for database in [&source, &copy] {
        drop(open(&server, server.port, database, "").await);
        server.run(database, tenure_test_databases::postgres::TABLES_TO_VERSION_1);
    }
    server.run(&source, "SELECT pg_create_logical_replication_slot('app', 'pgoutput')");
    let address = format!("postgres://{}@127.0.0.1:{}/{source}", server.login(), server.port);
    let subscribe = format!(
        "CREATE SUBSCRIPTION app CONNECTION '{address}' PUBLICATION app WITH (create_slot = false, copy_data = false)"
    );
    server.run(&copy, &subscribe);
    let store = open(&server, server.port, &source, "").await;
    let replicate = async |name| {
        create(&*store, name).await;
        let select = format!("SELECT 1 FROM tenure.kv WHERE key = '{name}'");
        wait_until(async || server.run(&copy, &select).trim() == "1").await;
    };
    store.upgrade_layout().await.unwrap_err();
    replicate("before").await;

    // The steps of the manual.
    server.run(&copy, "ALTER TABLE tenure.change ADD written_at timestamptz");
    open(&server, server.port, &source, "?tables=2").await.upgrade_layout().await.unwrap();
    replicate("after").await;
    assert_eq!(version(&copy).trim(), "2");
    store.upgrade_layout().await.unwrap();
}

#[tokio::test]
async fn new_tables_need_no_upgrade() {
    let database = sql::new_database_with_tables(&*SERVER).await;
    SERVER.run(&database, "SELECT written_at FROM tenure.change");
}

#[tokio::test]
async fn options_of_libpq_reach_the_server() {
    let (port, password) = (SERVER.port, &SERVER.password);
    let url = format!(
        "postgresql:///postgres?host=127.0.0.1&port={port}&user=tenure&password={password}\
         &application_name=a&options=-c%20search_path%3Db"
    );
    let mut connection = tenure_store::connect_to_postgres(&url.parse().unwrap()).await.unwrap();
    let select = "SELECT current_setting('application_name') || current_setting('search_path')";
    let settings: String = sqlx::query_scalar(select).fetch_one(&mut connection).await.unwrap();
    assert_eq!(settings, "ab");
}
