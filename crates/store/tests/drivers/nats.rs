//! NATS: the fixture of the conformance suite, and failures of servers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::jetstream::stream::Config;
use async_nats::jetstream::{self, Context};
use bytes::Bytes;
use futures::StreamExt;
use tenure_store::conformance::Fixture;
use tenure_store::vet::Proxy;
use tenure_store::{
    Event, Expected, OpenError, Page, Prefix, Store, StoreError, Survives, Topic, WatchError,
    Written,
};
use tenure_test_databases::accepting_lost_writes;
use tenure_test_databases::nats::{Nats, User};

use crate::operations::{
    self, all, certificate, create, current_cursor, eventually, in_time, key, revision_of, text,
    try_open, value, values_until, write_until_stored,
};
use crate::watches::assert_dropped_watches_end;

pub(crate) async fn fixture() -> Fixture {
    static SERVER: OnceLock<Nats> = OnceLock::new();
    let server = SERVER.get_or_init(|| Nats::start().unwrap());
    crate::fixture(open(&url(server)).await, open(&url(server)).await)
}

/// Two stores that are connected to different servers of a cluster.
pub(crate) async fn cluster_fixture() -> Fixture {
    static SERVERS: OnceLock<Vec<Nats>> = OnceLock::new();
    let servers = SERVERS.get_or_init(|| Nats::start_cluster(3).unwrap());
    let replicas = replicas(&servers[0]).await;
    let one = |server| format!("{}?replicas={replicas}&discover=off", url(server));
    let store = open_when_ready(&one(&servers[0])).await;
    crate::fixture(store, open_when_ready(&one(&servers[1])).await)
}

/// The replicas that a cluster of these servers can keep: Debian's nats-server is too old for more than one.
async fn replicas(server: &Nats) -> usize {
    let client = async_nats::connect(url(server)).await.unwrap();
    if client.is_server_compatible(2, 9, 21) { 3 } else { 1 }
}

/// Debian's nats-server is too old to sync each write.
async fn open(url: &str) -> Arc<dyn Store> {
    operations::open(&accepting_lost_writes(url)).await
}

async fn open_error(url: &str) -> OpenError {
    operations::open_error(&accepting_lost_writes(url)).await
}

/// Opens the store as soon as the servers have found each other.
pub(crate) async fn open_when_ready(url: &str) -> Arc<dyn Store> {
    eventually(async || match try_open(&accepting_lost_writes(url)).await {
        // Waits for all servers.
        Err(OpenError::Unfit { why, .. }) if why.contains("room for a copy") => Err(why),
        Err(error @ OpenError::Unavailable { .. }) => Err(error.to_string()),
        opened => Ok(opened.unwrap()),
    })
    .await
}

fn url(server: &Nats) -> String {
    format!("nats://127.0.0.1:{}", server.port)
}

async fn streams(server: &Nats) -> Context {
    jetstream::new(async_nats::connect(url(server)).await.unwrap())
}

#[tokio::test]
async fn acknowledged_writes_survive_a_crash() {
    let server = Nats::start().unwrap();
    let store = open(&format!("{}?timeout=1", url(&server))).await;
    let from = current_cursor(&*store).await;
    let first = revision_of(store.write_if(&key("k"), value("first"), Expected::Absent).await);
    server.server.kill().unwrap();
    let meanwhile = store.write_if(&key("k"), value("never"), Expected::Revision(first)).await;
    assert!(meanwhile.is_err(), "{meanwhile:?}");
    // The driver knows by now that the connection is lost: it sends nothing, so nothing can have happened.
    let later = store.write_if(&key("k"), value("never"), Expected::Revision(first)).await;
    assert!(matches!(later, Err(StoreError::Unavailable(_))), "{later:?}");
    let read = store.get(&key("k")).await;
    assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
    server.start_again().unwrap();
    write_until_stored(&*store, "k", "last").await;
    let reported = values_until(&*store, from, "last").await;
    assert_eq!(reported.first(), value("first").as_ref());
    // The stream is still the same.
    drop(open(&url(&server)).await);
}

#[tokio::test]
async fn a_watch_survives_a_disconnect() {
    let server = Nats::start().unwrap();
    let proxy = Proxy::to(server.port).await.unwrap();
    let far = open(&format!("nats://127.0.0.1:{}?timeout=2", proxy.port())).await;
    let near = open(&url(&server)).await;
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
async fn a_subscriber_is_notified_of_a_disconnect() {
    let server = Nats::start().unwrap();
    let proxy = Proxy::to(server.port).await.unwrap();
    let far = open(&format!("nats://127.0.0.1:{}?timeout=2", proxy.port())).await;
    let topic = Topic::new("t").unwrap();
    let mut events = far.subscribe(vec![topic.clone()]);
    assert_eq!(events.next().await, Some(Event::Listening));
    proxy.cut();
    let again = in_time(events.next()).await;
    assert_eq!(again, Some(Event::Listening));
    let message = Bytes::from_static(b"m");
    open(&url(&server)).await.publish(&topic, message.clone()).await.unwrap();
    let received = in_time(events.next()).await;
    assert_eq!(received, Some(Event::Message { topic, message }));
}

#[tokio::test]
async fn a_lost_response_is_unknown_until_a_write_resolves_it() {
    let server = Nats::start().unwrap();
    let proxy = Proxy::to(server.port).await.unwrap();
    let far = open(&format!("nats://127.0.0.1:{}?timeout=1", proxy.port())).await;
    let near = open(&url(&server)).await;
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
    let server = Nats::start().unwrap();
    let proxy = Proxy::to(server.port).await.unwrap();
    let far = open(&format!("nats://127.0.0.1:{}?timeout=1", proxy.port())).await;
    let near = open(&url(&server)).await;
    let first = revision_of(far.write_if(&key("k"), value("first"), Expected::Absent).await);
    let other = revision_of(far.write_if(&key("other"), value("first"), Expected::Absent).await);
    proxy.hold_requests();
    for (key, revision) in [(key("k"), first), (key("other"), other)] {
        let late = far.write_if(&key, value("late"), Expected::Revision(revision)).await;
        assert!(matches!(late, Err(StoreError::Unknown(_))), "{late:?}");
    }
    assert_eq!(text(&*near, "k").await, "first");
    revision_of(near.write_if(&key("k"), value("settled"), Expected::Revision(first)).await);
    proxy.let_go();
    let late = async {
        while text(&*near, "other").await != "late" {
            tokio::task::yield_now().await;
        }
    };
    in_time(late).await;
    assert_eq!(text(&*near, "k").await, "settled");
}

#[tokio::test]
async fn a_paused_server_causes_a_timeout() {
    let server = Nats::start().unwrap();
    let store = open(&format!("{}?timeout=1", url(&server))).await;
    let first = revision_of(store.write_if(&key("k"), value("first"), Expected::Absent).await);
    server.server.pause().unwrap();
    let k = key("k");
    let write = store.write_if(&k, value("second"), Expected::Revision(first));
    let write = in_time(write).await;
    assert!(matches!(write, Err(StoreError::Unknown(_))), "{write:?}");
    let read = in_time(store.get(&key("k"))).await;
    assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
    server.server.resume().unwrap();
    write_until_stored(&*store, "k", "third").await;
}

#[tokio::test]
async fn acknowledged_writes_and_watches_survive_a_failover() {
    let servers = Nats::start_cluster(3).unwrap();
    let addresses: Vec<String> =
        servers.iter().map(|server| format!("127.0.0.1:{}", server.port)).collect();
    let replicas = replicas(&servers[0]).await;
    let url = format!("nats://{}?timeout=2&replicas={replicas}", addresses.join(","));
    let store = open_when_ready(&url).await;
    let from = current_cursor(&*store).await;
    for number in 0..10 {
        write_until_stored(&*store, "k", &number.to_string()).await;
    }
    let leader = jetstream::new(async_nats::connect(&addresses[0]).await.unwrap());
    let info = leader.get_stream("KV_tenure").await.unwrap().get_info().await.unwrap();
    assert_eq!(info.config.num_replicas, replicas);
    let leader = info.cluster.and_then(|cluster| cluster.leader).expect("the stream has a leader");
    let index: usize = leader.trim_start_matches('n').parse().unwrap();
    // The only replica must stay: another server is stopped instead, with the connections to it.
    let victim = if replicas > 1 { index } else { (index + 1) % servers.len() };
    servers[victim].server.kill().unwrap();
    write_until_stored(&*store, "other", "after").await;
    let reported = values_until(&*store, from, "after").await;
    let numbers: Vec<Bytes> = (0..10).filter_map(|n| value(&n.to_string())).collect();
    assert!(numbers.iter().all(|number| reported.contains(number)), "{reported:?}");
    assert_eq!(text(&*store, "k").await, "9");
}

#[tokio::test]
async fn replicas_require_a_version_with_safe_conditional_writes() {
    let servers = Nats::start_cluster(3).unwrap();
    if replicas(&servers[0]).await > 1 {
        drop(open_when_ready(&url(&servers[0])).await);
        return;
    }
    let refused = refusal_of_cluster(&url(&servers[0])).await;
    assert!(matches!(refused, OpenError::Unfit { .. }), "{refused:?}");
    let why = refused.to_string();
    // The message names every server and the workaround.
    let named = servers.iter().filter(|server| why.contains(&server.port.to_string())).count();
    assert!(named > 0 && why.contains("2.9.21") && why.contains("replicas=1"), "{why}");
    let streams = streams(&servers[0]).await;
    assert!(streams.get_stream("KV_tenure").await.is_err(), "the stream does not exist");
}

/// The error for a new cluster, after its servers have found each other.
async fn refusal_of_cluster(url: &str) -> OpenError {
    eventually(async || match open_error(url).await {
        error @ OpenError::Unavailable { .. } => Err(error),
        refused => Ok(refused),
    })
    .await
}

#[tokio::test]
async fn a_cluster_with_too_few_servers_suggests_one_replica() {
    let servers = Nats::start_cluster(2).unwrap();
    let refused = refusal_of_cluster(&url(&servers[0])).await;
    assert!(matches!(refused, OpenError::Unfit { .. }), "{refused:?}");
    assert!(refused.to_string().contains("`replicas=1`"), "{refused}");
    drop(open_when_ready(&format!("{}?replicas=1", url(&servers[0]))).await);
}

#[tokio::test]
async fn a_single_writer_never_conflicts() {
    let fixture = cluster_fixture().await;
    for store in [&fixture.store, &fixture.other] {
        let name = format!("alone-{:p}", Arc::as_ptr(store));
        let mut last = create(&**store, &name).await;
        for number in 0..1_000 {
            let text = value(&number.to_string());
            last = revision_of(store.write_if(&key(&name), text, Expected::Revision(last)).await);
        }
    }
}

#[tokio::test]
async fn messages_reach_subscribers_on_other_servers() {
    let fixture = cluster_fixture().await;
    for number in 0..20 {
        let topic = Topic::new(&format!("spread-{number}")).unwrap();
        let mut events = fixture.store.subscribe(vec![topic.clone()]);
        assert_eq!(events.next().await, Some(Event::Listening));
        let message = Bytes::from_static(b"m");
        fixture.other.publish(&topic, message.clone()).await.unwrap();
        let received = in_time(events.next()).await;
        assert_eq!(received, Some(Event::Message { topic, message }));
    }
}

#[tokio::test]
async fn a_list_has_no_duplicates_during_writes() {
    let server = Nats::start().unwrap();
    let store = open(&url(&server)).await;
    futures::future::join_all((0..200).map(|number| {
        let (store, name) = (store.clone(), format!("z{number}"));
        async move { create(&*store, &name).await }
    }))
    .await;
    let making = (0..4).map(|writer| {
        let store = store.clone();
        tokio::spawn(async move {
            for number in 0.. {
                create(&*store, &format!("m{writer}-{number}")).await;
            }
        })
    });
    let making: Vec<_> = making.collect();
    for _ in 0..40 {
        let page = Page { after: Some(key("n")), limit: 1_000 };
        let listed = store.list(&all(), page).await.unwrap();
        assert_eq!(listed.rows.len(), 200);
    }
    making.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn documented_permissions_suffice_and_missing_ones_are_named() {
    let password = format!("pw{}", std::process::id());
    let user = User { name: "me", password: &password };
    let publish = [
        "$JS.API.STREAM.INFO.KV_tenure",
        "$JS.API.STREAM.CREATE.KV_tenure",
        "$JS.API.STREAM.MSG.GET.KV_tenure",
        "$JS.API.CONSUMER.CREATE.KV_tenure",
        "$JS.FC.KV_tenure.>",
        "$KV.tenure.>",
        "tenure.tenure.>",
    ];
    let subscribe = ["_INBOX.>", "tenure.tenure.>"];
    let manual = include_str!("../../../../docs/reference/databases.md");
    for subject in publish.iter().chain(&subscribe) {
        let general = subject.replace("KV_tenure", "KV_BUCKET").replace(".tenure.", ".BUCKET.");
        assert!(manual.contains(&format!("`{general}`")), "{general}");
    }
    let place = |server: &Nats| format!("nats://me:{password}@127.0.0.1:{}", server.port);
    let server = Nats::start_limited(&user, &publish, &subscribe).unwrap();
    let store = open(&place(&server)).await;
    let from = current_cursor(&*store).await;
    create(&*store, "k").await;
    assert_eq!(values_until(&*store, from, "first").await.len(), 1);
    let topic = Topic::new("t").unwrap();
    let mut events = store.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
    store.publish(&topic, Bytes::new()).await.unwrap();
    assert_eq!(in_time(events.next()).await, Some(Event::Message { topic, message: Bytes::new() }));
    for missing in [&publish[..1], &publish[5..6]] {
        let rest: Vec<&str> =
            publish.iter().filter(|subject| !missing.contains(subject)).copied().collect();
        let server = Nats::start_limited(&user, &rest, &subscribe).unwrap();
        // The error must not wait for the driver's time limit, which is longer than the test's here.
        let refused = in_time(open_error(&format!("{}?timeout=600", place(&server)))).await;
        let subject = missing[0].trim_end_matches('>');
        assert!(refused.to_string().contains(subject), "{refused}");
    }
    let server = Nats::start_limited(&user, &publish, &subscribe[1..]).unwrap();
    let refused = open_error(&place(&server)).await;
    assert!(refused.to_string().contains("_INBOX"), "{refused}");
}

#[tokio::test]
async fn an_unreachable_server_is_unavailable() {
    let port = tenure_test_databases::free_port();
    let refused = open_error(&format!("nats://127.0.0.1:{port}?timeout=1")).await;
    assert!(matches!(refused, OpenError::Unavailable { .. }), "{refused:?}");
}

#[tokio::test]
async fn a_wrong_password_is_reported() {
    let password = format!("pw{}", std::process::id());
    let server = Nats::start_for(&User { name: "me", password: &password }).unwrap();
    let place = format!("127.0.0.1:{}", server.port);
    drop(open(&format!("nats://me:{password}@{place}")).await);
    for url in [format!("nats://me:wrong@{place}"), format!("nats://{place}")] {
        let refused = open_error(&url).await;
        assert!(matches!(refused, OpenError::Credentials { .. }), "{refused:?}");
        assert!(!refused.to_string().contains("wrong"), "{refused}");
    }
}

#[tokio::test]
async fn a_server_without_jetstream_is_refused() {
    let server = Nats::start_without_streams().unwrap();
    let refused = open_error(&url(&server)).await;
    assert!(matches!(refused, OpenError::Unfit { .. }), "{refused:?}");
    assert!(refused.to_string().contains("jetstream"), "{refused}");
}

#[tokio::test]
async fn an_unsynced_server_is_refused_unless_the_url_accepts_the_risk() {
    let server = Nats::start().unwrap();
    let refused = operations::open_error(&url(&server)).await;
    assert!(
        matches!(&refused, OpenError::Unfit { why, .. } if why.contains("sync_interval")),
        "{refused}"
    );
    let capabilities = open(&url(&server)).await.capabilities();
    assert_eq!(capabilities.survives, Survives::Nothing);
    assert!(capabilities.is_efficiency_only());
    assert!(capabilities.warnings[0].contains("sync_interval"));
}

#[tokio::test]
async fn a_bucket_of_another_version_is_not_modified() {
    let server = Nats::start().unwrap();
    drop(open(&url(&server)).await);
    let streams = streams(&server).await;
    streams.publish("$KV.tenure.=meta", "tenure 2 x".into()).await.unwrap().await.unwrap();
    let refused = open_error(&url(&server)).await;
    assert!(matches!(refused, OpenError::Unfit { .. }), "{refused:?}");
    assert!(refused.to_string().contains("tenure 2"), "{refused}");
    let stream = streams.get_stream("KV_tenure").await.unwrap();
    assert_eq!(stream.get_info().await.unwrap().state.last_sequence, 2);
}

#[tokio::test]
async fn a_bucket_with_max_age_is_refused() {
    let server = Nats::start().unwrap();
    let config = Config {
        name: "KV_tenure".into(),
        subjects: vec!["$KV.tenure.>".into()],
        max_age: Duration::from_secs(3_600),
        ..Config::default()
    };
    streams(&server).await.create_stream(config).await.unwrap();
    let refused = open_error(&url(&server)).await;
    assert!(matches!(refused, OpenError::Unfit { .. }), "{refused:?}");
    assert!(refused.to_string().contains("max_age"), "{refused}");
}

#[tokio::test]
async fn dropped_messages_cause_a_resync() {
    let server = Nats::start().unwrap();
    let store = open(&url(&server)).await;
    let from = current_cursor(&*store).await;
    let first = store.write_if(&key("k"), value("first"), Expected::Absent).await;
    let mut expected = Expected::Revision(revision_of(first));
    // This one is kept, but must not be reported without the one before it.
    revision_of(store.write_if(&key("other"), value("kept"), Expected::Absent).await);
    // More messages than the stream keeps for each key.
    for number in 0..70 {
        let written = store.write_if(&key("k"), value(&number.to_string()), expected).await;
        expected = Expected::Revision(revision_of(written));
    }
    let reported = store.watch(Prefix::new("").unwrap(), from).next().await;
    assert_eq!(reported, Some(Err(WatchError::Resync)));
}

#[tokio::test]
async fn a_recreated_stream_causes_a_resync() {
    let server = Nats::start().unwrap();
    let store = open(&url(&server)).await;
    let from = current_cursor(&*store).await;
    revision_of(store.write_if(&key("k"), value("old"), Expected::Absent).await);
    streams(&server).await.delete_stream("KV_tenure").await.unwrap();
    let nowhere = store.write_if(&key("k"), value("new"), Expected::Absent).await;
    assert!(matches!(nowhere, Err(StoreError::Unavailable(_))), "{nowhere:?}");
    let anew = open(&url(&server)).await;
    revision_of(anew.write_if(&key("k"), value("new"), Expected::Absent).await);
    for store in [&store, &anew] {
        let reported = store.watch(Prefix::new("").unwrap(), from.clone()).next().await;
        assert_eq!(reported, Some(Err(WatchError::Resync)));
    }
}

#[tokio::test]
async fn tls_certificates_are_verified() {
    let (certificate, key_pem) = certificate();
    let server = Nats::start_encrypted(&certificate, &key_pem).unwrap();
    let authority = server.server.directory().join("cert.pem");
    let trusting = open(&format!("{}?ca={}", url(&server), authority.display())).await;
    revision_of(trusting.write_if(&key("k"), value("secret"), Expected::Absent).await);
    let refused = open_error(&format!("{}?tls=on&timeout=2", url(&server))).await;
    assert!(!matches!(refused, OpenError::Credentials { .. }), "{refused:?}");
}

#[tokio::test]
async fn dropped_watches_end() {
    let server = Nats::start().unwrap();
    let (store, streams) = (open(&url(&server)).await, streams(&server).await);
    let consumers =
        async || streams.get_stream("KV_tenure").await.unwrap().cached_info().state.consumer_count;
    assert_dropped_watches_end(&*store, consumers).await;
    // Only a subject without a subscription has this error.
    let unanswered = streams.client().request("tenure.tenure.t", Bytes::new()).await.unwrap_err();
    assert_eq!(unanswered.kind(), async_nats::RequestErrorKind::NoResponders);
}

/// Sends the requests of `nats stream backup` and `nats stream restore`.
async fn copy_stream(from: &Nats, to: &Nats) {
    let from = async_nats::connect(url(from)).await.unwrap();
    let to = async_nats::connect(url(to)).await.unwrap();
    let mut chunks = from.subscribe("backup").await.unwrap();
    let request = r#"{"deliver_subject": "backup"}"#;
    let stream = from.request("$JS.API.STREAM.SNAPSHOT.KV_tenure", request.into()).await.unwrap();
    let restore = to.request("$JS.API.STREAM.RESTORE.KV_tenure", stream.payload).await.unwrap();
    let restore = String::from_utf8_lossy(&restore.payload).into_owned();
    let subject = restore.split('"').find(|it| it.starts_with("$JS.")).expect(&restore);
    loop {
        let chunk = in_time(chunks.next()).await.unwrap().payload;
        to.request(subject.to_owned(), chunk.clone()).await.unwrap();
        if chunk.is_empty() {
            return;
        }
    }
}

#[tokio::test]
async fn a_restored_stream_works_also_after_its_identity_is_purged() {
    let (old, new) = (Nats::start().unwrap(), Nats::start().unwrap());
    let revision = create(&*open(&url(&old)).await, "a").await;
    copy_stream(&old, &new).await;
    assert_eq!(text(&*open(&url(&new)).await, "a").await, "first");
    let streams = jetstream::new(async_nats::connect(url(&new)).await.unwrap());
    let stream = streams.get_stream("KV_tenure").await.unwrap();
    stream.purge().filter("$KV.tenure.=meta").await.unwrap();
    drop(open(&url(&new)).await);
    new.server.stop().unwrap();
    new.start_again().unwrap();
    let store = open_when_ready(&url(&new)).await;
    revision_of(store.write_if(&key("a"), value("next"), Expected::Revision(revision)).await);
}
