//! Writes that replicas have not confirmed.

use tenure_store::{Expected, Found, KeyWrite};
use tenure_test_databases::loopback;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::relay::{Relay, Silenced};

use crate::operations::{create, eventually, key, open, read, value, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_writes_are_unknown_and_not_confirmed_by_the_promoted_standby() {
    let primary = Postgres::start(&["client_min_messages=error"]).unwrap();
    let standby = primary.replica().unwrap();
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", primary.port, standby.port);
    let store = open(&format!("postgres://{}@{hosts}/postgres", primary.login())).await;
    let kept = create(&*store, "kept").await;
    assert!(store.is_confirmed(&key("kept"), kept), "an own write needs no statement");

    standby.kill().unwrap();
    let writer = store.clone();
    let writes = tokio::spawn(async move {
        let (expected, floor) = (Expected::Absent, None);
        let write = |name| KeyWrite { key: key(name), value: value("1"), expected, floor };
        assert!(write("a").send_alone(&*writer).await.unwrap_err().is_unknown());
        assert!(writer.write_batch(&[write("b"), write("c")]).await.unwrap_err().is_unknown());
    });
    wait_until(async || {
        primary.interrupt_commits("pg_cancel_backend").unwrap();
        writes.is_finished()
    })
    .await;
    writes.await.unwrap();
    let Found::Row(lost) = read(&*store, "b").await else { panic!("the write is not visible") };
    assert!(!store.is_confirmed(&key("b"), lost.revision));

    primary.kill().unwrap();
    standby.start_again().unwrap();
    standby.promote().unwrap();
    wait_until(async || store.get(&key("kept")).await.is_ok()).await;
    assert_eq!(store.confirm(&key("b"), lost.revision).await, Ok(false));
    assert!(!store.is_confirmed(&key("b"), lost.revision));
    assert_eq!(store.confirm(&key("kept"), kept).await, Ok(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_that_falls_silent_inside_the_barrier_blocks_no_other() {
    let primary = Postgres::start(&[]).unwrap();
    let _standby = primary.replica().unwrap();
    let url = |port: u16| format!("postgres://{}@127.0.0.1:{port}/postgres", primary.login());
    let relay = Relay::start(loopback(primary.port));
    let silenced = open(&format!("{}?timeout=10m&tls=off", url(relay.address.port()))).await;
    let other = open(&url(primary.port)).await;
    let revision = create(&*open(&url(primary.port)).await, "k").await;

    relay.silence_at("COMMIT", Silenced::One);
    let _barrier = tokio::spawn(async move { silenced.confirm(&key("k"), revision).await });
    wait_until(async || relay.has_silenced()).await;
    assert!(eventually(async || other.confirm(&key("k"), revision).await).await);
}

#[tokio::test]
async fn semi_synchronous_mariadb_acknowledges_without_a_replica_and_needs_the_pause() {
    let semi_sync = ["--rpl-semi-sync-master-enabled", "--rpl-semi-sync-master-timeout=1"];
    let server = MariaDb::start(&[["--log-bin", "--sync-binlog=1"], semi_sync].concat()).unwrap();
    let (login, database) = (server.login(), server.fresh_database().unwrap());
    let store =
        open(&format!("mysql://{login}@127.0.0.1:{}/{database}?lost_writes=accept", server.port))
            .await;
    create(&*store, "a").await;
    assert!(store.capabilities().warnings[0].contains("semi-synchronous"));
}
