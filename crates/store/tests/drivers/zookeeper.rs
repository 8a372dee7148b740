//! ZooKeeper: the fixture of the conformance suite, and failures of servers.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use tenure_store::conformance::Fixture;
use tenure_store::vet::Proxy;
use tenure_store::{Expected, OpenError, Prefix, StoreError, Survives, WatchError, Written};
use tenure_test_databases::zookeeper::ZooKeeper;
use zookeeper_client::Client;

use crate::operations::{
    certificate, current_cursor, in_time, key, open, open_error, revision_of, text, value,
    values_until, write_until_stored,
};
use crate::watches::assert_dropped_watches_end;

pub(crate) async fn fixture() -> Fixture {
    static SERVER: OnceLock<ZooKeeper> = OnceLock::new();
    let server = SERVER.get_or_init(|| ZooKeeper::start(1).unwrap());
    let url = format!("zookeeper://{}", server.addresses());
    crate::fixture(open(&url).await, open(&url).await)
}

#[tokio::test]
async fn acknowledged_writes_survive_a_crash() {
    let server = ZooKeeper::start(1).unwrap();
    let store = open(&format!("zookeeper://{}?timeout=2", server.addresses())).await;
    assert_eq!(store.capabilities().survives, Survives::Restart);
    let from = current_cursor(&*store).await;
    let first = revision_of(store.write_if(&key("k"), value("first"), Expected::Absent).await);
    let member = &server.members[0];
    member.server.kill().unwrap();
    let meanwhile = store.write_if(&key("k"), value("never"), Expected::Revision(first)).await;
    assert!(meanwhile.is_err(), "{meanwhile:?}");
    let read = store.get(&key("k")).await;
    assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
    // The driver knows by now that the connection is lost: it sends nothing, so nothing can have happened.
    let later = store.write_if(&key("k"), value("never"), Expected::Revision(first)).await;
    assert!(matches!(later, Err(StoreError::Unavailable(_))), "{later:?}");
    member.start_again().unwrap();
    write_until_stored(&*store, "k", "last").await;
    let reported = values_until(&*store, from, "last").await;
    assert_eq!(reported.first(), value("first").as_ref());
}

#[tokio::test]
async fn a_watch_survives_a_disconnect() {
    let server = ZooKeeper::start(1).unwrap();
    let proxy = Proxy::to(server.members[0].port).await.unwrap();
    let far = open(&format!("zookeeper://127.0.0.1:{}?timeout=2", proxy.port())).await;
    let near = open(&format!("zookeeper://{}", server.addresses())).await;
    let from = current_cursor(&*far).await;
    let telling = tokio::spawn({
        let far = far.clone();
        async move { values_until(&*far, from, "19").await }
    });
    let mut expected = Expected::Absent;
    for number in 0..20 {
        match number {
            5 | 15 => proxy.cut(),
            8 => proxy.down(),
            12 => proxy.up(),
            _ => {}
        }
        let written = near.write_if(&key("k"), value(&number.to_string()), expected).await;
        expected = Expected::Revision(revision_of(written));
    }
    let reported = telling.await.unwrap();
    let all: Vec<Bytes> = (0..20).filter_map(|number| value(&number.to_string())).collect();
    assert_eq!(reported, all);
    write_until_stored(&*far, "k", "again").await;
}

#[tokio::test]
async fn a_lost_response_is_unknown_until_a_write_resolves_it() {
    let server = ZooKeeper::start(1).unwrap();
    let proxy = Proxy::to(server.members[0].port).await.unwrap();
    let far = open(&format!("zookeeper://127.0.0.1:{}?timeout=2", proxy.port())).await;
    let near = open(&format!("zookeeper://{}", server.addresses())).await;
    let first = revision_of(far.write_if(&key("k"), value("first"), Expected::Absent).await);
    proxy.hold_answers();
    let lost = far.write_if(&key("k"), value("second"), Expected::Revision(first)).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    let settled = near.write_if(&key("k"), value("third"), Expected::Revision(first)).await;
    assert_eq!(settled, Ok(Written::Conflict));
    assert_eq!(text(&*near, "k").await, "second");
    proxy.let_go();
    write_until_stored(&*far, "k", "fourth").await;
}

#[tokio::test]
async fn a_late_write_loses_to_the_write_that_resolved_it() {
    let server = ZooKeeper::start(1).unwrap();
    let proxy = Proxy::to(server.members[0].port).await.unwrap();
    let far = open(&format!("zookeeper://127.0.0.1:{}?timeout=2", proxy.port())).await;
    let near = open(&format!("zookeeper://{}", server.addresses())).await;
    let first = revision_of(far.write_if(&key("k"), value("first"), Expected::Absent).await);
    let other = revision_of(far.write_if(&key("other"), value("first"), Expected::Absent).await);
    proxy.hold_requests();
    for (key, revision) in [(key("k"), first), (key("other"), other)] {
        let late = far.write_if(&key, value("late"), Expected::Revision(revision)).await;
        assert!(matches!(late, Err(StoreError::Unknown(_) | StoreError::Unavailable(_))));
    }
    assert_eq!(text(&*near, "k").await, "first");
    revision_of(near.write_if(&key("k"), value("settled"), Expected::Revision(first)).await);
    proxy.let_go();
    write_until_stored(&*far, "other", "done").await;
    assert_eq!(text(&*near, "k").await, "settled");
}

#[tokio::test]
async fn a_paused_server_causes_a_timeout() {
    let server = ZooKeeper::start(1).unwrap();
    let store = open(&format!("zookeeper://{}?timeout=2", server.addresses())).await;
    let first = revision_of(store.write_if(&key("k"), value("first"), Expected::Absent).await);
    server.members[0].server.pause().unwrap();
    let k = key("k");
    let write = store.write_if(&k, value("second"), Expected::Revision(first));
    let write = in_time(write).await;
    assert!(matches!(write, Err(StoreError::Unknown(_))), "{write:?}");
    let read = in_time(store.get(&key("k"))).await;
    assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
    server.members[0].server.resume().unwrap();
    write_until_stored(&*store, "k", "third").await;
}

#[tokio::test]
async fn acknowledged_writes_and_watches_survive_a_failover() {
    let server = ZooKeeper::start(3).unwrap();
    let store = open(&format!("zookeeper://{}?timeout=2", server.addresses())).await;
    let capabilities = store.capabilities();
    assert_eq!(capabilities.survives, Survives::Failover);
    // Debian's version is one of those that can lose transactions when a server catches up.
    let version = server.members[0].version().unwrap();
    let warned = capabilities.warnings.iter().any(|warning| warning.contains(&version));
    assert_eq!(warned, version.starts_with("3.8.0"), "{version}: {:?}", capabilities.warnings);
    let from = current_cursor(&*store).await;
    let mut expected = Expected::Absent;
    for number in 0..10 {
        let written = store.write_if(&key("k"), value(&number.to_string()), expected).await;
        expected = Expected::Revision(revision_of(written));
    }
    let leader = server.leader().expect("the ensemble has a leader");
    server.members[leader].server.kill().unwrap();
    write_until_stored(&*store, "other", "after").await;
    let reported = values_until(&*store, from, "after").await;
    let acknowledged: Vec<Bytes> = (0..10).filter_map(|n| value(&n.to_string())).collect();
    assert_eq!(reported[..10], acknowledged);
    // The revision from before the failover is still valid.
    revision_of(store.write_if(&key("k"), value("on"), expected).await);
}

#[tokio::test]
async fn an_unreachable_server_is_unavailable() {
    let port = tenure_test_databases::free_port();
    let refused = open_error(&format!("zookeeper://127.0.0.1:{port}?timeout=1")).await;
    assert!(matches!(refused, OpenError::Unavailable { .. }), "{refused:?}");
}

#[tokio::test]
async fn a_tree_of_another_user_is_refused() {
    let server = ZooKeeper::start(1).unwrap();
    let [mine, wrong] = ["right", "wrong"]
        .map(|password| format!("zookeeper://me:{password}@{}", server.addresses()));
    let store = open(&mine).await;
    revision_of(store.write_if(&key("k"), value("mine"), Expected::Absent).await);
    for url in [wrong, format!("zookeeper://{}", server.addresses())] {
        let refused = open_error(&url).await;
        assert!(matches!(refused, OpenError::Credentials { .. }), "{refused:?}");
        assert!(!refused.to_string().contains("wrong"), "{refused}");
    }
}

/// The parents of a protected tree are open to everyone.
#[tokio::test]
async fn other_users_can_create_sibling_trees() {
    let server = ZooKeeper::start(1).unwrap();
    let address = server.addresses();
    let mine = open(&format!("zookeeper://me:secret@{address}/all/apps/mine")).await;
    revision_of(mine.write_if(&key("k"), value("mine"), Expected::Absent).await);
    for other in ["other:secret@", ""] {
        let path = if other.is_empty() { "anybody" } else { "other" };
        let store = open(&format!("zookeeper://{other}{address}/all/apps/{path}")).await;
        revision_of(store.write_if(&key("k"), value("theirs"), Expected::Absent).await);
    }
    let refused = open_error(&format!("zookeeper://other:secret@{address}/all/apps/mine")).await;
    assert!(matches!(refused, OpenError::Credentials { .. }), "{refused:?}");
}

#[tokio::test]
async fn the_zookeeper_node_is_reserved() {
    let server = ZooKeeper::start(1).unwrap();
    for path in ["zookeeper", "zookeeper/tenure"] {
        let refused = open_error(&format!("zookeeper://{}/{path}", server.addresses())).await;
        assert!(matches!(refused, OpenError::Unfit { .. }), "{refused:?}");
        assert!(refused.to_string().contains("another path"), "{refused}");
    }
    let client = Client::connect(&server.addresses()).await.unwrap();
    assert_eq!(client.list_children("/zookeeper").await.unwrap(), ["config", "quota"]);
}

#[tokio::test]
async fn the_connection_limit_is_named_in_the_error() {
    let server = ZooKeeper::start_with(1, "maxClientCnxns=2\n").unwrap();
    let _first = open(&format!("zookeeper://{}", server.addresses())).await;
    let refused = open_error(&format!("zookeeper://{}?timeout=2", server.addresses())).await;
    assert!(matches!(refused, OpenError::Unavailable { .. }), "{refused:?}");
    assert!(refused.to_string().contains("maxClientCnxns"), "{refused}");
}

#[tokio::test]
async fn an_expired_session_is_replaced() {
    let server = ZooKeeper::start(1).unwrap();
    let proxy = Proxy::to(server.members[0].port).await.unwrap();
    // Sessions expire after 4 s.
    let store = open(&format!("zookeeper://127.0.0.1:{}?timeout=2", proxy.port())).await;
    revision_of(store.write_if(&key("k"), value("first"), Expected::Absent).await);
    proxy.down();
    // Real time: the server ends the session by its own clock.
    tokio::time::sleep(Duration::from_secs(8)).await;
    proxy.up();
    let reads = futures::future::join_all((0..200).map(|_| text(&*store, "k")));
    assert!(in_time(reads).await.iter().all(|text| text == "first"));
}

#[tokio::test]
async fn a_tree_of_another_version_is_not_modified() {
    let server = ZooKeeper::start(1).unwrap();
    let url = format!("zookeeper://{}/some/where", server.addresses());
    drop(open(&url).await);
    let client = Client::connect(&server.addresses()).await.unwrap();
    client.set_data("/some/where/version", b"tenure 2 ab", None).await.unwrap();
    let refused = open_error(&url).await;
    assert!(matches!(refused, OpenError::Unfit { .. }), "{refused:?}");
    assert!(refused.to_string().contains("tenure 2"), "{refused}");
    let (version, _) = client.get_data("/some/where/version").await.unwrap();
    assert_eq!(version, b"tenure 2 ab");
}

#[tokio::test]
async fn a_new_tree_can_be_opened_concurrently() {
    let server = ZooKeeper::start(1).unwrap();
    let url = format!("zookeeper://{}", server.addresses());
    let stores = futures::future::join_all((0..6).map(|_| open(&url))).await;
    revision_of(stores[0].write_if(&key("k"), value("one"), Expected::Absent).await);
    for store in &stores {
        assert_eq!(text(&**store, "k").await, "one");
    }
}

/// Large values fill a segment of the feed quickly.
#[tokio::test]
async fn old_segments_and_deleted_keys_are_removed() {
    let server = ZooKeeper::start(1).unwrap();
    let store = open(&format!("zookeeper://{}", server.addresses())).await;
    let client = Client::connect(&server.addresses()).await.unwrap();
    let from = current_cursor(&*store).await;
    let old = revision_of(store.write_if(&key("gone"), value("old"), Expected::Absent).await);
    revision_of(store.write_if(&key("gone"), None, Expected::Revision(old)).await);
    let mut watch = store.watch(Prefix::new("big").unwrap(), from.clone());
    let big = Bytes::from(vec![7; 450_000]);
    let mut revision =
        revision_of(store.write_if(&key("big"), value("begin"), Expected::Absent).await);
    let mut written = vec![revision.order()];
    // Until the first segment is deleted.
    while client.check_stat("/tenure/feed/0000000000").await.unwrap().is_some() {
        let over = Expected::Revision(revision);
        revision = revision_of(store.write_if(&key("big"), Some(big.clone()), over).await);
        written.push(revision.order());
        let change = in_time(watch.next()).await;
        let order = change.unwrap().unwrap().revision.order();
        assert_eq!(order, written[written.len() - 2]);
        assert!(written.len() < 1_000, "the first segment was not deleted");
    }
    // The node was removed, and the versions of a new one start again: the old revision must not match.
    let again = revision_of(store.write_if(&key("gone"), value("again"), Expected::Absent).await);
    assert!(again.order() > old.order());
    let late = store.write_if(&key("gone"), value("late"), Expected::Revision(old)).await;
    assert_eq!(late, Ok(Written::Conflict));
    revision_of(store.write_if(&key("gone"), value("on"), Expected::Revision(again)).await);
    let reported = store.watch(Prefix::new("").unwrap(), from).next().await;
    assert_eq!(reported, Some(Err(WatchError::Resync)));
}

/// Values that are too large for the feed are read from their node, unless they were overwritten.
#[tokio::test]
async fn a_value_too_large_for_the_feed_is_reported_or_causes_a_resync() {
    let server = ZooKeeper::start(1).unwrap();
    let store = open(&format!("zookeeper://{}", server.addresses())).await;
    let from = current_cursor(&*store).await;
    let huge = Bytes::from(vec![7; 900_000]);
    let first = revision_of(store.write_if(&key("k"), Some(huge.clone()), Expected::Absent).await);
    let reported =
        store.watch(Prefix::new("").unwrap(), from.clone()).next().await.unwrap().unwrap();
    assert!(
        reported.value == Some(huge) && reported.revision == first,
        "{}",
        reported.revision.order()
    );
    revision_of(
        store.write_if(&key("k"), value("small"), Expected::Revision(reported.revision)).await,
    );
    let reported = store.watch(Prefix::new("").unwrap(), from).next().await;
    assert_eq!(reported, Some(Err(WatchError::Resync)));
}

#[tokio::test]
async fn tls_certificates_are_verified() {
    let (mine, key_pem) = certificate();
    let (server, port) = ZooKeeper::start_encrypted(&mine, &key_pem).unwrap();
    let directory = server.members[0].server.directory();
    let url = |authority: &str, timeout: u32| {
        let file = directory.join(authority);
        format!("zookeeper://127.0.0.1:{port}?timeout={timeout}&ca={}", file.display())
    };
    // Java loads its TLS classes with the first connection, which can take seconds on a busy machine.
    let trusting = open(&url("cert.pem", 60)).await;
    revision_of(trusting.write_if(&key("k"), value("secret"), Expected::Absent).await);
    std::fs::write(directory.join("other.pem"), certificate().0).unwrap();
    let refused = open_error(&url("other.pem", 5)).await;
    assert!(matches!(refused, OpenError::Unavailable { .. }), "{refused:?}");
}

#[tokio::test]
async fn dropped_watches_end() {
    let server = ZooKeeper::start(1).unwrap();
    let store = open(&format!("zookeeper://{}", server.addresses())).await;
    assert_dropped_watches_end(&*store, async || server.members[0].watches().unwrap()).await;
}
