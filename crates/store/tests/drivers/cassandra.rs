//! Cassandra: the fixture of the conformance suite, and failures of servers and networks.

use std::sync::OnceLock;

use futures::StreamExt;
use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use tenure_store::conformance::Fixture;
use tenure_store::vet::Proxy;
use tenure_store::{
    Event, Expected, Found, OpenError, StoreError, Survives, Topic, WatchError, Written,
};
use tenure_test_databases::cassandra::{Cassandra, FIRST_USER};

use crate::operations::{
    create, current_cursor, eventually, in_time, key, next_change_of, open, read, text, try_open,
    value, wait_until, watch, write_until_resolved,
};
use crate::watches::{assert_dropped_watches_end, polls};

/// The server for all tests that do not break it.
fn shared() -> &'static Cassandra {
    static SERVER: OnceLock<Cassandra> = OnceLock::new();
    SERVER.get_or_init(|| Cassandra::start(1).unwrap())
}

/// Only one test at a time has its own servers: they need much memory and start slowly.
static OWN_SERVERS: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(crate) async fn node_fixture() -> Fixture {
    let url = url_of(&shared().addresses(), "conformance", "");
    crate::fixture(open(&url).await, open(&url).await)
}

fn url_of(addresses: &str, keyspace: &str, options: &str) -> String {
    format!("cassandra://{addresses}/{keyspace}{options}")
}

/// The shared server behind a proxy whose connections can be cut, with a keyspace for this test.
async fn wired(keyspace: &str, options: &str) -> (Proxy, String) {
    let proxy = Proxy::to(shared().port).await.unwrap();
    let url = url_of(&format!("127.0.0.1:{}", proxy.port()), keyspace, options);
    (proxy, url)
}

/// A direct session, without the driver.
async fn operator(addresses: &str) -> Session {
    SessionBuilder::new().known_node(addresses).build().await.unwrap()
}

#[tokio::test]
async fn silent_connections_are_replaced() {
    crate::silent_connections::check_silence(&url_of(&shared().addresses(), "silent", "")).await;
}

#[tokio::test]
async fn acknowledged_writes_and_watches_survive_a_crash() {
    let _own = OWN_SERVERS.lock().await;
    let servers = Cassandra::start(1).unwrap();
    let store = open(&url_of(&servers.addresses(), "crash", "?timeout=5")).await;
    assert_eq!(store.capabilities().survives, Survives::Restart);
    assert!(store.capabilities().warnings.is_empty(), "{:?}", store.capabilities().warnings);
    let before = create(&*store, "kept").await;
    let mut watch = watch(&*store).await;
    servers.nodes[0].server.kill().unwrap();
    let read_down = store.get(&key("kept")).await;
    assert!(matches!(read_down, Err(StoreError::Unavailable(_))), "{read_down:?}");
    let write_down = store.write_if(&key("down"), value("x"), Expected::Absent).await;
    let reported = matches!(write_down, Err(StoreError::Unavailable(_) | StoreError::Unknown(_)));
    assert!(reported, "{write_down:?}");
    servers.nodes[0].start().unwrap();
    assert_eq!(text(&*store, "kept").await, "first");
    let Written::At(after) =
        write_until_resolved(&*store, "kept", Expected::Revision(before)).await
    else {
        panic!("another write was first");
    };
    assert!(after > before, "{after:?} after {before:?}");
    assert_eq!(next_change_of(&mut watch, "kept").await.unwrap().revision, after);
}

#[tokio::test]
async fn watches_and_messages_survive_a_disconnect() {
    let (proxy, url) = wired("cut", "?timeout=5").await;
    let store = open(&url).await;
    let other = open(&url_of(&shared().addresses(), "cut", "")).await;
    let mut watch = watch(&*store).await;
    let topic = Topic::new("news").unwrap();
    let mut messages = store.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(messages.next()).await, Some(Event::Listening));
    proxy.down();
    let down = store.get(&key("a")).await;
    assert!(matches!(down, Err(StoreError::Unavailable(_))), "{down:?}");
    let created = create(&*other, "a").await;
    other.publish(&topic, "meanwhile".into()).await.unwrap();
    proxy.up();
    let change = next_change_of(&mut watch, "a").await.unwrap();
    assert_eq!(change.revision, created);
    let message = Event::Message { topic, message: "meanwhile".into() };
    assert_eq!(in_time(messages.next()).await, Some(message));
    assert_eq!(text(&*store, "a").await, "first");
}

#[tokio::test]
async fn a_lost_response_is_unknown_until_a_conditional_write_resolves_it() {
    let (proxy, url) = wired("lost_answer", "?timeout=1").await;
    let store = open(&url).await;
    let first = create(&*store, "a").await;
    proxy.hold_answers();
    let lost = store.write_if(&key("a"), value("second"), Expected::Revision(first)).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    let unread = store.get(&key("a")).await;
    assert!(matches!(unread, Err(StoreError::Unavailable(_))), "{unread:?}");
    proxy.cut();
    proxy.let_go();
    let settled = write_until_resolved(&*store, "a", Expected::Revision(first)).await;
    assert_eq!(settled, Written::Conflict, "the write had happened");
    assert_eq!(text(&*store, "a").await, "second");
}

#[tokio::test]
async fn a_late_write_loses_to_the_write_that_resolved_it() {
    let (proxy, url) = wired("late_write", "?timeout=1").await;
    let store = open(&url).await;
    let other = open(&url_of(&shared().addresses(), "late_write", "")).await;
    let first = create(&*store, "a").await;
    proxy.hold_requests();
    let held = store.write_if(&key("a"), value("late"), Expected::Revision(first)).await;
    assert!(matches!(held, Err(StoreError::Unknown(_))), "{held:?}");
    assert_eq!(text(&*other, "a").await, "first", "a read proves nothing");
    let settled = write_until_resolved(&*other, "a", Expected::Revision(first)).await;
    let Written::At(settled) = settled else { panic!("{settled:?}") };
    proxy.let_go();
    // Often enough to use the connection of the delayed write, too.
    for _ in 0..16 {
        let found = read(&*store, "a").await;
        let Found::Row(row) = found else { panic!("{found:?}") };
        assert_eq!((row.revision, row.value), (settled, "settled".into()));
    }
}

#[tokio::test]
async fn an_unknown_write_may_happen_late_and_is_reported() {
    let (proxy, url) = wired("late_and_told", "?timeout=1").await;
    let store = open(&url).await;
    let other = open(&url_of(&shared().addresses(), "late_and_told", "")).await;
    let first = create(&*store, "a").await;
    let mut watch = watch(&*other).await;
    proxy.hold_requests();
    let held = store.write_if(&key("a"), value("late"), Expected::Revision(first)).await;
    assert!(matches!(held, Err(StoreError::Unknown(_))), "{held:?}");
    proxy.let_go();
    let change = next_change_of(&mut watch, "a").await.unwrap();
    assert_eq!((change.value, change.previous), (value("late"), Some(first.order())));
}

#[tokio::test]
async fn a_paused_server_causes_a_timeout() {
    let _own = OWN_SERVERS.lock().await;
    let servers = Cassandra::start(1).unwrap();
    let store = open(&url_of(&servers.addresses(), "pause", "?timeout=2")).await;
    let first = create(&*store, "a").await;
    let mut watch = watch(&*store).await;
    servers.nodes[0].server.pause().unwrap();
    let written =
        in_time(store.write_if(&key("a"), value("late"), Expected::Revision(first))).await;
    assert!(matches!(written, Err(StoreError::Unknown(_))), "{written:?}");
    let found = in_time(store.get(&key("b"))).await;
    assert!(matches!(found, Err(StoreError::Unavailable(_))), "{found:?}");
    let opened = in_time(try_open(&url_of(&servers.addresses(), "pause", "?timeout=2"))).await;
    assert!(matches!(opened, Err(OpenError::Unavailable { .. })), "{:?}", opened.err());
    servers.nodes[0].server.resume().unwrap();
    write_until_resolved(&*store, "a", Expected::Revision(first)).await;
    let change = next_change_of(&mut watch, "a").await.unwrap();
    assert_eq!(change.previous, Some(first.order()));
}

#[tokio::test]
async fn authentication_and_tls_are_required() {
    let _own = OWN_SERVERS.lock().await;
    let servers = Cassandra::start_secured().unwrap();
    let address = servers.addresses();
    let trusted = format!("?ca={}", servers.certificate().display());
    let right = format!("cassandra://{FIRST_USER}:{FIRST_USER}@{address}/locked{trusted}");
    // The first user is created a moment after the server accepts connections.
    let store = eventually(async || try_open(&right).await).await;
    create(&*store, "a").await;
    let wrong = right.replace(&format!(":{FIRST_USER}@"), ":wrong@");
    let Err(OpenError::Credentials { url, .. }) = try_open(&wrong).await else {
        panic!("a wrong password was accepted");
    };
    assert!(!url.contains("wrong"), "{url}");
    let nobody = try_open(&url_of(&address, "locked", &trusted)).await;
    assert!(matches!(nobody, Err(OpenError::Credentials { .. })), "{:?}", nobody.err());
    let stranger = right.replace(&trusted, "?tls=on&timeout=5");
    let stranger = try_open(&stranger).await;
    assert!(matches!(stranger, Err(OpenError::Unavailable { .. })), "{:?}", stranger.err());
}

#[tokio::test]
async fn tables_of_another_version_are_not_modified() {
    let addresses = shared().addresses();
    let session = operator(&addresses).await;
    for text in [
        "CREATE KEYSPACE foreign_version WITH replication = \
         {'class': 'SimpleStrategy', 'replication_factor': 1}",
        "CREATE TABLE foreign_version.tenure_meta (one tinyint PRIMARY KEY, version int, id text)",
        "INSERT INTO foreign_version.tenure_meta (one, version, id) VALUES (0, 99, 'x')",
    ] {
        session.query_unpaged(text, ()).await.unwrap();
    }
    let opened = try_open(&url_of(&addresses, "foreign_version", "")).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("{:?}", opened.err()) };
    assert!(why.contains("99"), "{why}");
    let tables = "SELECT table_name FROM system_schema.tables \
                  WHERE keyspace_name = 'foreign_version'";
    let tables = session.query_unpaged(tables, ()).await.unwrap().into_rows_result().unwrap();
    assert_eq!(tables.rows_num(), 1);
}

#[tokio::test]
async fn a_new_keyspace_can_be_opened_concurrently() {
    let url = url_of(&shared().addresses(), "opened_by_many", "");
    let opened = futures::future::join_all((0..6).map(|_| open(&url))).await;
    let first = create(&*opened[0], "a").await;
    for store in &opened {
        let Found::Row(row) = read(&**store, "a").await else {
            panic!("the processes opened different stores")
        };
        assert_eq!(row.revision, first);
    }
}

#[tokio::test]
async fn a_cursor_before_trimmed_changes_causes_a_resync() {
    let addresses = shared().addresses();
    let url = url_of(&addresses, "trimmed", "");
    let store = open(&url).await;
    let begin = current_cursor(&*store).await;
    let mut revision = create(&*store, "a").await;
    for _ in 0..3 {
        let over = Expected::Revision(revision);
        let written = store.write_if(&key("a"), value("again"), over).await.unwrap();
        let Written::At(next) = written else { panic!("{written:?}") };
        revision = next;
    }
    let middle = current_cursor(&*store).await;
    store.write_if(&key("a"), value("last"), Expected::Revision(revision)).await.unwrap();
    let bucket = bucket_of(&addresses, "trimmed").await;
    let session = operator(&addresses).await;
    let trim = format!(
        "BEGIN BATCH UPDATE trimmed.tenure_rows SET low = 2 \
         WHERE bucket = {bucket} AND kind = 0 AND id = 0 AND key = '' IF next > 2; \
         DELETE FROM trimmed.tenure_rows WHERE bucket = {bucket} AND kind = 2 AND id <= 2; \
         APPLY BATCH"
    );
    session.query_unpaged(trim, ()).await.unwrap();
    let everything = tenure_store::Prefix::new("").unwrap();
    let mut from_begin = store.watch(everything.clone(), begin);
    assert_eq!(in_time(from_begin.next()).await, Some(Err(WatchError::Resync)));
    let mut from_middle = store.watch(everything, middle);
    let change = next_change_of(&mut from_middle, "a").await.unwrap();
    assert_eq!(change.value, value("last"));
}

/// The only bucket that was written.
async fn bucket_of(addresses: &str, keyspace: &str) -> i16 {
    let session = operator(addresses).await;
    let text = format!("SELECT DISTINCT bucket FROM {keyspace}.tenure_rows");
    let rows = session.query_unpaged(text, ()).await.unwrap().into_rows_result().unwrap();
    rows.single_row::<(i16,)>().unwrap().0
}

#[tokio::test]
async fn an_unannounced_write_is_detected() {
    let addresses = shared().addresses();
    let url = url_of(&addresses, "untold", "");
    let (store, other) = (open(&url).await, open(&url).await);
    let mut watch = watch(&*other).await;
    let revision = create(&*store, "a").await;
    assert_eq!(next_change_of(&mut watch, "a").await.unwrap().revision, revision);
    let session = operator(&addresses).await;
    let bucket = bucket_of(&addresses, "untold").await;
    // Simulates a writer that died after its write and before its announcement.
    let write = format!(
        "BEGIN BATCH UPDATE untold.tenure_rows SET next = 2 \
         WHERE bucket = {bucket} AND kind = 0 AND id = 0 AND key = '' IF next = 1; \
         INSERT INTO untold.tenure_rows (bucket, kind, id, key, value, prev) \
         VALUES ({bucket}, 2, 2, 'a', 0x62, 1); APPLY BATCH"
    );
    session.query_unpaged(write, ()).await.unwrap();
    assert_eq!(next_change_of(&mut watch, "a").await.unwrap().value, value("b"));
}

/// Waits until every node knows all others; a keyspace created earlier would get fewer replicas.
async fn know_each_other(servers: &Cassandra) {
    for node in &servers.nodes {
        let address = format!("{}:{}", node.host, servers.port);
        wait_until(async || nodes_of(&address).await >= servers.nodes.len()).await;
    }
}

async fn nodes_of(address: &str) -> usize {
    operator(address).await.get_cluster_state().get_nodes_info().len()
}

#[tokio::test]
async fn a_cluster_of_three_survives_the_loss_of_one_node() {
    let _own = OWN_SERVERS.lock().await;
    let servers = Cassandra::start(3).unwrap();
    know_each_other(&servers).await;
    let store = open(&url_of(&servers.addresses(), "three", "?timeout=10")).await;
    assert_eq!(store.capabilities().survives, Survives::Failover);
    let mut watch = watch(&*store).await;
    let mut over = Expected::Revision(create(&*store, "a").await);
    servers.nodes[0].server.kill().unwrap();
    for _ in 0..10 {
        over = match write_until_resolved(&*store, "a", over).await {
            Written::At(revision) => Expected::Revision(revision),
            // An earlier attempt returned "unknown" and had happened.
            Written::Conflict => match read(&*store, "a").await {
                Found::Row(row) => Expected::Revision(row.revision),
                Found::Absent { .. } => panic!("an acknowledged write is missing"),
            },
        };
    }
    assert_eq!(text(&*store, "a").await, "settled");
    assert!(next_change_of(&mut watch, "a").await.is_ok());
    servers.nodes[1].server.kill().unwrap();
    let alone = store.write_if(&key("b"), value("x"), Expected::Absent).await;
    let reported = matches!(alone, Err(StoreError::Unavailable(_) | StoreError::Unknown(_)));
    assert!(reported, "{alone:?}");
    servers.nodes[0].start().unwrap();
    let settled = write_until_resolved(&*store, "b", Expected::Absent).await;
    let Expected::Revision(over) = over else { panic!("the key was created") };
    let Found::Row(row) = read(&*store, "a").await else {
        panic!("an acknowledged write is missing")
    };
    assert_eq!(row.revision, over, "after {settled:?}");
}

#[tokio::test]
async fn dropped_watches_end() {
    const READS: &str = "SELECT sum(count) FROM system_views.coordinator_read_latency WHERE keyspace_name = 'dropped_watches'";
    let store = open(&url_of(&shared().addresses(), "dropped_watches", "")).await;
    let session = operator(&shared().addresses()).await;
    let reads = async || {
        let rows = session.query_unpaged(READS, ()).await.unwrap().into_rows_result().unwrap();
        usize::try_from(rows.single_row::<(i64,)>().unwrap().0).unwrap()
    };
    assert_dropped_watches_end(&*store, async || polls(&reads).await).await;
}
