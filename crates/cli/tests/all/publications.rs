//! Stores, guards and row locks beside the logical replication of PostgreSQL, as a role that is no superuser.

use std::sync::LazyLock;

use tenure_test_databases::postgres::Postgres;

use crate::server::{Done, TENURE, clean, eventually, run};

const LOCK: &str = "lock a -- true";
const GUARD: &str = "guard sql --install";
const MIGRATE: &str = "rowlock migrate --table shop.item --id id --apply";
const RECORD_CHANGES: &str = "rowlock migrate --table shop.item --id id --changes --apply";
const TABLES: &str =
    "SET ROLE app; CREATE SCHEMA shop; CREATE TABLE shop.item (id int PRIMARY KEY);
    CREATE TABLE shop.book () INHERITS (shop.item); CREATE TABLE sale (id int PRIMARY KEY)";

static SERVER: LazyLock<Postgres> = LazyLock::new(|| {
    let server = Postgres::start(&[
        "wal_level=logical",
        "wal_retrieve_retry_interval=100",
        "max_logical_replication_workers=6",
    ]);
    let server = server.unwrap();
    server.sql("postgres", &format!("CREATE USER app PASSWORD '{}'", server.password)).unwrap();
    server
});

/// The database of an application.
struct Database(String);

impl Database {
    fn new() -> Self {
        let database = Database(SERVER.fresh_database().unwrap());
        database.sql(&format!("ALTER DATABASE {} OWNER TO app; {TABLES}", database.0));
        database
    }

    fn publishing(what: &str) -> Self {
        let database = Self::new();
        database.sql(&format!("CREATE PUBLICATION app FOR {what}"));
        database
    }

    fn sql(&self, statements: &str) -> String {
        SERVER.sql(&self.0, statements).unwrap()
    }

    fn add_slot(&self, plugin: &str) {
        self.sql(&format!("SELECT pg_create_logical_replication_slot('{}', '{plugin}')", self.0));
    }

    fn add_subscriber(&self) -> Self {
        self.add_slot("pgoutput");
        let (subscriber, name, login, port) = (Self::new(), &self.0, SERVER.login(), SERVER.port);
        subscriber.sql(&format!(
            "CREATE SUBSCRIPTION {name} CONNECTION 'postgres://{login}@127.0.0.1:{port}/{name}'
             PUBLICATION app WITH (create_slot = false, copy_data = false)"
        ));
        subscriber
    }

    fn assert_replicates(&self, table: &str, subscriber: &Self) {
        self.sql(&format!("INSERT INTO {table} VALUES (7)"));
        let select = format!("SELECT id FROM {table}");
        eventually("the row arrives", || subscriber.sql(&select).trim() == "7");
    }

    fn tenure(&self, arguments: &str, options: &str) -> Done {
        let (home, password, port) = (tempfile::tempdir().unwrap(), &SERVER.password, SERVER.port);
        let url = format!("postgres://app:{password}@127.0.0.1:{port}/{}?{options}", self.0);
        let mut command = clean(TENURE, home.path());
        run(command
            .args(arguments.split(' '))
            .env("TENURE_URL", &url)
            .env("TENURE_GUARD_URL", &url))
    }

    /// Asserts the exit status, and that the command names the publication.
    fn assert_reports(&self, arguments: &str, options: &str, status: i32) {
        let Done { code, stderr, .. } = self.tenure(arguments, options);
        assert!(
            code == status && stderr.contains("publication app"),
            "{arguments}: {code} {stderr}"
        );
    }

    fn assert_unaffected(&self, arguments: &str) {
        let Done { code, stderr, .. } = self.tenure(arguments, "");
        assert!(code == 0 && !stderr.contains("publication"), "{arguments}: {code} {stderr}");
    }
}

#[test]
fn published_schema_gets_no_table_that_its_subscriber_lacks() {
    let source = Database::publishing("TABLES IN SCHEMA public");
    let subscriber = source.add_subscriber();
    source.assert_reports(GUARD, "", 77);
    source.assert_reports(MIGRATE, "", 64);
    assert_eq!(source.sql("SELECT tablename FROM pg_tables WHERE tablename ~ 'tenure'"), "");
    source.assert_unaffected(LOCK);

    // The steps of the message.
    let script = format!("SET ROLE app; {}", source.tenure("guard sql --show", "").stdout);
    subscriber.sql(&script);
    source.sql(&script);
    source.assert_unaffected(GUARD);
    source.sql("SELECT tenure_guard('a', 1)");
    source.assert_replicates("sale", &subscriber);
    subscriber.sql(&format!("ALTER SUBSCRIPTION {} REFRESH PUBLICATION", source.0));
    eventually("the mark arrives", || !subscriber.sql("TABLE tenure_marks").trim().is_empty());
}

#[test]
fn tables_beside_existing_ones_are_checked() {
    let source = Database::new();
    source.assert_unaffected(GUARD);
    source.assert_unaffected(MIGRATE);
    source.sql("CREATE PUBLICATION app FOR TABLES IN SCHEMA shop");
    source.add_slot("pgoutput");
    source.assert_reports(RECORD_CHANGES, "", 64);
    source.assert_reports(GUARD, "options=-csearch_path%3Dshop,public", 77);
    source.assert_unaffected(MIGRATE);
}

#[test]
fn subscriber_of_all_tables_is_not_stopped() {
    let source = Database::publishing("ALL TABLES");
    let subscriber = source.add_subscriber();
    for (arguments, status) in [(LOCK, 64), (GUARD, 77), (MIGRATE, 64)] {
        source.assert_reports(arguments, "", status);
    }
    source.assert_replicates("sale", &subscriber);
}

#[test]
fn publication_without_a_reader_is_a_warning() {
    let source = Database::publishing("ALL TABLES");
    source.add_slot("test_decoding");
    Database::new().add_slot("pgoutput");
    for arguments in [LOCK, GUARD, RECORD_CHANGES] {
        source.assert_reports(arguments, "", 0);
        source.assert_unaffected(arguments);
    }
}

#[test]
fn columns_are_added_only_outside_of_a_publication() {
    let source = Database::publishing("TABLE shop.book");
    source.add_slot("pgoutput");
    source.assert_reports(MIGRATE, "", 64);
    source.sql("ALTER PUBLICATION app SET TABLE ONLY shop.item");
    source.assert_reports(MIGRATE, "", 64);
    source.sql("ALTER PUBLICATION app SET TABLE sale");
    source.assert_unaffected(MIGRATE);
}

#[test]
fn publications_that_send_nothing_new_are_no_obstacle() {
    let source = Database::publishing("TABLE ONLY shop.item (id)");
    let subscriber = source.add_subscriber();
    source.assert_unaffected(RECORD_CHANGES);
    source.sql("CREATE PUBLICATION other FOR ALL TABLES WITH (publish = 'truncate')");
    source.sql("REVOKE SELECT ON pg_replication_slots FROM PUBLIC");
    source.assert_unaffected(GUARD);
    source.assert_replicates("shop.item", &subscriber);
}

#[test]
fn check_of_a_guard_leaves_nothing_in_a_shared_session() {
    let (source, pooler) =
        (Database::publishing("ALL TABLES"), SERVER.pooler("transaction").unwrap());
    let arguments = format!("{GUARD} --url postgres://app@127.0.0.1:{}/{}", pooler.port, source.0);
    source.assert_reports(&arguments, "", 0);
    source.assert_unaffected(&arguments);
}
