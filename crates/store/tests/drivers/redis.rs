//! Redis: the fixture of the conformance suite, and failures of servers and networks.

use std::sync::OnceLock;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use tenure_store::conformance::Fixture;
use tenure_store::vet::Proxy;
use tenure_store::{
    Event, Expected, Found, OpenError, Page, Prefix, StoreError, Survives, Topic, WatchError,
    Written,
};
use tenure_test_databases::accepting_lost_writes;
use tenure_test_databases::redis::{Cluster, MASTER, Redis, SentinelGroup};

use crate::operations::{
    Certificate, all, create, current_cursor, in_time, key, next_change_of, open, read,
    revision_of, text, try_open, value, wait_until, watch, write_until_resolved,
};
use crate::watches::assert_dropped_watches_end;

pub(crate) async fn single_fixture() -> Fixture {
    static SERVER: OnceLock<Redis> = OnceLock::new();
    fixture(&url_of(SERVER.get_or_init(|| Redis::start(&[]).unwrap()))).await
}

pub(crate) async fn sentinel_fixture() -> Fixture {
    static SERVERS: OnceLock<SentinelGroup> = OnceLock::new();
    fixture(&sentinel_url(SERVERS.get_or_init(|| SentinelGroup::start().unwrap()))).await
}

pub(crate) async fn cluster_fixture() -> Fixture {
    static SERVERS: OnceLock<Cluster> = OnceLock::new();
    fixture(&cluster_url(SERVERS.get_or_init(|| Cluster::start().unwrap()))).await
}

async fn fixture(url: &str) -> Fixture {
    crate::fixture(open(url).await, open(url).await)
}

fn url_of(redis: &Redis) -> String {
    format!("redis://127.0.0.1:{}", redis.port)
}

fn sentinel_url(watched: &SentinelGroup) -> String {
    let ports = watched.sentinels.iter().map(|sentinel| format!("127.0.0.1:{}", sentinel.port));
    format!("redis://{}/?sentinel={MASTER}", ports.collect::<Vec<_>>().join(","))
}

fn cluster_url(cluster: &Cluster) -> String {
    let ports = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port));
    format!("redis://{}/?cluster=1", ports.collect::<Vec<_>>().join(","))
}

#[tokio::test]
async fn revisions_jump_after_a_crash() {
    let redis = Redis::start(&[]).unwrap();
    let store = open(&url_of(&redis)).await;
    assert_eq!(store.capabilities().survives, Survives::Restart);
    let before = create(&*store, "kept").await;
    let mut watch = watch(&*store).await;
    redis.server.kill().unwrap();
    let down = store.get(&key("kept")).await;
    assert!(matches!(down, Err(StoreError::Unavailable(_))), "{down:?}");
    let down = store.write_if(&key("down"), value("x"), Expected::Absent).await;
    assert!(matches!(down, Err(StoreError::Unavailable(_))), "expected no answer: {down:?}");
    redis.start_again().unwrap();
    let Found::Row(row) = read(&*store, "kept").await else {
        panic!("an acknowledged write is missing")
    };
    assert_eq!(row.revision, before);
    let Written::At(after) =
        write_until_resolved(&*store, "kept", Expected::Revision(before)).await
    else {
        panic!("there was no other writer")
    };
    // The counter may have lost acknowledged revisions, so it is raised; and watches cannot know what they missed.
    assert!(after.order() >= before.order() + (1 << 10), "{after:?} after {before:?}");
    assert_eq!(next_change_of(&mut watch, "kept").await, Err(WatchError::Resync));
}

#[tokio::test]
async fn a_watch_survives_a_disconnect() {
    let redis = Redis::start(&[]).unwrap();
    let proxy = Proxy::to(redis.port).await.unwrap();
    let store = open(&format!("redis://127.0.0.1:{}", proxy.port())).await;
    let direct = open(&url_of(&redis)).await;
    let mut watch = watch(&*store).await;
    create(&*direct, "before").await;
    next_change_of(&mut watch, "before").await.unwrap();
    proxy.down();
    create(&*direct, "meanwhile").await;
    let cut = store.get(&key("before")).await;
    assert!(matches!(cut, Err(StoreError::Unavailable(_))), "{cut:?}");
    proxy.up();
    next_change_of(&mut watch, "meanwhile").await.unwrap();
    create(&*direct, "after").await;
    next_change_of(&mut watch, "after").await.unwrap();
}

#[tokio::test]
async fn a_lost_response_is_unknown_until_a_write_resolves_it() {
    let redis = Redis::start(&[]).unwrap();
    let proxy = Proxy::to(redis.port).await.unwrap();
    let store = open(&format!("redis://127.0.0.1:{}/?timeout=1", proxy.port())).await;
    let direct = open(&url_of(&redis)).await;
    let first = create(&*store, "k").await;
    proxy.hold_answers();
    let lost = store.write_if(&key("k"), value("second"), Expected::Revision(first)).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    proxy.let_go();
    assert_eq!(
        write_until_resolved(&*store, "k", Expected::Revision(first)).await,
        Written::Conflict
    );
    assert_eq!(text(&*direct, "k").await, "second");
}

#[tokio::test]
async fn an_interrupted_write_is_unknown() {
    let redis = Redis::start(&[]).unwrap();
    let proxy = Proxy::to(redis.port).await.unwrap();
    let store = open(&format!("redis://127.0.0.1:{}", proxy.port())).await;
    let direct = open(&url_of(&redis)).await;
    let first = create(&*store, "k").await;
    let mut watch = watch(&*direct).await;
    proxy.hold_answers();
    let key = key("k");
    let writing = store.write_if(&key, value("second"), Expected::Revision(first));
    let cutting = async {
        next_change_of(&mut watch, "k").await.unwrap();
        proxy.cut();
        proxy.let_go();
    };
    let (written, ()) = futures::future::join(writing, cutting).await;
    // A driver that repeated the write by itself would conflict with its own write.
    assert!(matches!(written, Err(StoreError::Unknown(_))), "{written:?}");
    assert_eq!(
        write_until_resolved(&*store, "k", Expected::Revision(first)).await,
        Written::Conflict
    );
}

#[tokio::test]
async fn an_unknown_write_may_happen_late_until_another_resolves_it() {
    let redis = Redis::start(&[]).unwrap();
    let proxy = Proxy::to(redis.port).await.unwrap();
    let store = open(&format!("redis://127.0.0.1:{}/?timeout=1", proxy.port())).await;
    let direct = open(&url_of(&redis)).await;
    let late = create(&*store, "late").await;
    let settled = create(&*store, "settled").await;
    let mut watch = watch(&*direct).await;
    proxy.hold_requests();
    let held = [("late", late), ("settled", settled)].map(|(name, over)| {
        let (store, key) = (store.clone(), key(name));
        async move { store.write_if(&key, value("held"), Expected::Revision(over)).await }
    });
    for held in futures::future::join_all(held).await {
        assert!(matches!(held, Err(StoreError::Unknown(_))), "{held:?}");
    }
    assert_eq!(text(&*direct, "late").await, "first");
    let other = write_until_resolved(&*direct, "settled", Expected::Revision(settled)).await;
    assert!(matches!(other, Written::At(_)));
    proxy.let_go();
    let arrived = next_change_of(&mut watch, "late").await.unwrap();
    assert_eq!(arrived.value, value("held"));
    assert_eq!(text(&*direct, "settled").await, "settled");
}

#[tokio::test]
async fn a_paused_server_causes_a_timeout() {
    let redis = Redis::start(&[]).unwrap();
    let store = open(&format!("{}/?timeout=0.5", url_of(&redis))).await;
    let first = create(&*store, "k").await;
    redis.server.pause().unwrap();
    let asked = in_time(store.write_if(&key("k"), value("x"), Expected::Revision(first))).await;
    assert!(matches!(asked, Err(StoreError::Unknown(_))), "{asked:?}");
    let asked = in_time(store.get(&key("k"))).await;
    assert!(matches!(asked, Err(StoreError::Unavailable(_))), "{asked:?}");
    redis.server.resume().unwrap();
    // The delayed write was in the server's buffer and is executed.
    assert_eq!(
        write_until_resolved(&*store, "k", Expected::Revision(first)).await,
        Written::Conflict
    );
}

#[tokio::test]
async fn a_wrong_password_is_reported() {
    let password = format!("{:x}", std::process::id().wrapping_mul(2_654_435_761));
    let redis = Redis::start(&[("requirepass", &password)]).unwrap();
    let port = redis.port;
    let right = open(&format!("redis://:{password}@127.0.0.1:{port}")).await;
    create(&*right, "k").await;
    for wrong in [format!("redis://:wrong@127.0.0.1:{port}"), url_of(&redis)] {
        let error = try_open(&wrong).await.err().unwrap();
        assert!(matches!(error, OpenError::Credentials { .. }), "{error}");
        assert!(!error.to_string().contains("wrong@"), "{error}");
    }
}

#[tokio::test]
async fn missing_channel_permissions_are_reported_before_writing() {
    let redis = Redis::start(&[]).unwrap();
    redis.ask(&["ACL", "SETUSER", "app", "on", ">pw", "~tenure:*", "+@all"]).unwrap();
    let url = format!("redis://app:pw@127.0.0.1:{}", redis.port);
    let error = try_open(&url).await.err().unwrap();
    assert!(
        matches!(&error, OpenError::Credentials { why, .. } if why.contains("&tenure:*")),
        "{error}"
    );
    assert_eq!(redis.ask(&["DBSIZE"]).unwrap(), ":0\r\n");
    redis.ask(&["ACL", "SETUSER", "app", "&tenure:*"]).unwrap();
    create(&*open(&url).await, "k").await;
}

#[tokio::test]
async fn revisions_are_not_reused_after_losing_all_data() {
    let redis = Redis::start(&[]).unwrap();
    let store = open(&url_of(&redis)).await;
    let mut last = create(&*store, "k").await;
    for _ in 0..2 {
        redis.server.kill().unwrap();
        redis.start_again().unwrap();
        let Written::At(next) = write_until_resolved(&*store, "k", Expected::Revision(last)).await
        else {
            panic!("another writer changed it")
        };
        last = next;
    }
    redis.ask(&["FLUSHALL"]).unwrap();
    let Found::Absent { floor } = read(&*store, "k").await else { panic!("the data was lost") };
    assert!(floor >= last.order(), "{floor} after {last:?}");
}

#[tokio::test]
async fn tls_certificates_are_verified() {
    let ours = Certificate::new();
    let (file, key_file) = (ours.certificate.to_str().unwrap(), ours.key.to_str().unwrap());
    let port = tenure_test_databases::free_port().to_string();
    let _redis = Redis::start(&[
        ("tls-port", &port),
        ("tls-cert-file", file),
        ("tls-key-file", key_file),
        ("tls-ca-cert-file", file),
    ])
    .unwrap();
    let store = open(&format!("redis://127.0.0.1:{port}/?{}", ours.options())).await;
    create(&*store, "k").await;
    assert_eq!(text(&*store, "k").await, "first");
    let files = format!("ssl_ca_certs={file}&ssl_certfile={file}&ssl_keyfile={key_file}");
    let url = format!("rediss://127.0.0.1:{port}?{files}");
    assert_eq!(text(&*open(&url).await, "k").await, "first");
    let clients = tenure_store::redis_clients(&url.parse().unwrap()).unwrap();
    crate::operations::eventually(async || clients[0].get_multiplexed_async_connection().await)
        .await;
    let strange = Certificate::new();
    for options in ["tls=on", &strange.options(), ""] {
        let url = format!("redis://127.0.0.1:{port}/?timeout=2&{options}");
        let error = try_open(&url).await.err().unwrap();
        assert!(matches!(error, OpenError::Unavailable { .. }), "{options}: {error}");
    }
}

#[tokio::test]
async fn data_of_another_version_is_not_modified() {
    let redis = Redis::start(&[]).unwrap();
    redis.ask(&["HSET", "tenure:{05}:meta", "format", "9"]).unwrap();
    let error = try_open(&url_of(&redis)).await.err().unwrap();
    assert!(matches!(&error, OpenError::Unfit { why, .. } if why.contains('9')), "{error}");
    assert_eq!(redis.ask(&["DBSIZE"]).unwrap(), ":1\r\n");
}

#[tokio::test]
async fn settings_that_lose_locks_are_refused_or_cause_a_warning() {
    let evicting = Redis::start(&[("maxmemory-policy", "allkeys-lru")]).unwrap();
    let error = try_open(&url_of(&evicting)).await.err().unwrap();
    assert!(error.to_string().contains("noeviction"), "{error}");
    let of_others = Redis::start(&[("maxmemory-policy", "volatile-lru")]).unwrap();
    assert!(!open(&url_of(&of_others)).await.capabilities().is_efficiency_only());
    let pausing = Redis::start(&[("no-appendfsync-on-rewrite", "yes")]).unwrap();
    let warnings = open(&accepting_lost_writes(&url_of(&pausing))).await.capabilities().warnings;
    assert!(warnings[0].contains("no-appendfsync-on-rewrite"), "{warnings:?}");
    let forgetful = Redis::start(&[("appendonly", "no")]).unwrap();
    let store = open(&url_of(&forgetful)).await;
    assert!(!store.capabilities().is_efficiency_only());
    assert!(store.last_loss() > Some(0), "it is empty, does not sync, and has just started");
    assert_eq!(open(&url_of(&of_others)).await.last_loss(), Some(0));
    let store = open(&accepting_lost_writes(&url_of(&forgetful))).await;
    assert_eq!(store.last_loss(), None);
    assert!(store.capabilities().is_efficiency_only());
    let warnings = store.capabilities().warnings;
    assert!(warnings[0].contains("appendonly"), "{warnings:?}");
    let error = try_open(&format!("{}/?cluster=1", url_of(&forgetful))).await.err().unwrap();
    assert!(matches!(error, OpenError::Unfit { .. }), "{error}");
}

#[tokio::test]
async fn revisions_are_not_reused_without_persistence() {
    let forgetful = Redis::start(&[("appendonly", "no")]).unwrap();
    let store = open(&url_of(&forgetful)).await;
    let before = create(&*store, "k").await;
    forgetful.server.kill().unwrap();
    forgetful.start_again().unwrap();
    let Found::Absent { floor } = read(&*store, "k").await else { panic!("the data was lost") };
    assert!(floor >= before.order(), "{floor} after {before:?}");
}

#[tokio::test]
async fn a_full_server_accepts_updates_and_deletions_only() {
    let redis = Redis::start(&[]).unwrap();
    let store = open(&url_of(&redis)).await;
    let first = create(&*store, "k").await;
    redis.ask(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    let new = store.write_if(&key("new"), value("first"), Expected::Absent).await;
    assert!(matches!(new, Err(StoreError::Full { is_unknown: false, .. })), "{new:?}");
    let renewed =
        revision_of(store.write_if(&key("k"), value("second"), Expected::Revision(first)).await);
    // Meanwhile another process connects, and the server is restarted.
    let other = open(&url_of(&redis)).await;
    assert_eq!(text(&*other, "k").await, "second");
    redis.server.kill().unwrap();
    redis.start_again().unwrap();
    redis.ask(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    let Written::At(last) = write_until_resolved(&*store, "k", Expected::Revision(renewed)).await
    else {
        panic!("another writer changed it")
    };
    revision_of(store.write_if(&key("k"), None, Expected::Revision(last)).await);
    assert!(matches!(read(&*store, "k").await, Found::Absent { .. }));
}

#[tokio::test]
async fn missing_command_permissions_are_reported_before_writing() {
    let redis = Redis::start(&[]).unwrap();
    let rights = ["on", ">pw", "~tenure:*", "&tenure:*", "+@all", "-zrem", "-xadd"];
    redis.ask(&[&["ACL", "SETUSER", "app"], &rights[..]].concat()).unwrap();
    let url = format!("redis://app:pw@127.0.0.1:{}", redis.port);
    let error = try_open(&url).await.err().unwrap();
    assert!(
        matches!(&error, OpenError::Credentials { why, .. } if why.contains("XADD, ZREM")),
        "{error}"
    );
    assert_eq!(redis.ask(&["DBSIZE"]).unwrap(), ":0\r\n");
    redis.ask(&["ACL", "SETUSER", "app", "+zrem", "+xadd"]).unwrap();
    create(&*open(&url).await, "k").await;
}

#[tokio::test]
async fn a_database_number_out_of_range_is_refused() {
    let redis = Redis::start(&[]).unwrap();
    let error = try_open(&format!("{}/99", url_of(&redis))).await.err().unwrap();
    assert!(
        matches!(&error, OpenError::Unfit { why, .. } if why.contains("`databases`")),
        "{error}"
    );
}

#[tokio::test]
async fn cluster_nodes_without_host_names_are_reached_by_address() {
    let cluster = Cluster::start().unwrap();
    for node in &cluster.nodes {
        let set = ["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"];
        assert_eq!(node.ask(&set).unwrap(), "+OK\r\n");
    }
    // The other nodes do not exist at the address of this one.
    let asked = &cluster.nodes[0];
    assert_eq!(asked.ask(&["CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"]).unwrap(), "+OK\r\n");
    let store = open(&format!("redis://127.0.0.2:{}/?cluster=1", asked.port)).await;
    for number in 0..10 {
        create(&*store, &format!("k{number}")).await;
    }
}

#[tokio::test]
async fn trimmed_changes_cause_a_resync() {
    let redis = Redis::start(&[]).unwrap();
    let store = open(&url_of(&redis)).await;
    let cursor = current_cursor(&*store).await;
    let mut last = create(&*store, "k").await;
    for _ in 0..1_500 {
        let written = store.write_if(&key("k"), value("x"), Expected::Revision(last)).await;
        let Ok(Written::At(revision)) = written else { panic!("{written:?}") };
        last = revision;
    }
    let mut late = store.watch(Prefix::new("").unwrap(), cursor);
    assert_eq!(in_time(late.next()).await, Some(Err(WatchError::Resync)));
}

#[tokio::test]
async fn a_page_reads_few_names_of_later_pages() {
    const LIMIT: usize = 64;
    let redis = Redis::start(&[]).unwrap();
    let store = open(&url_of(&redis)).await;
    let name = |number: usize| format!("{number:0200}");
    for page in 0..LIMIT {
        let names: Vec<String> = (page * LIMIT..).take(LIMIT).map(name).collect();
        join_all(names.iter().map(|name| create(&*store, name))).await;
    }
    redis.ask(&["CONFIG", "RESETSTAT"]).unwrap();
    let listed = store.list(&all(), Page { after: None, limit: LIMIT }).await.unwrap();
    assert!(listed.rows.into_iter().map(|row| row.0).eq((0..LIMIT).map(|it| key(&name(it)))));
    let stats = redis.ask(&["INFO", "stats"]).unwrap();
    let sent = stats.lines().find_map(|line| line.strip_prefix("total_net_output_bytes:"));
    let names_sent = sent.unwrap().parse::<usize>().unwrap() / name(0).len();
    assert!(names_sent < 16 * LIMIT, "{names_sent} names for a page of {LIMIT}");
}

#[tokio::test]
async fn a_list_is_complete_if_one_tag_has_most_names() {
    let redis = Redis::start(&[]).unwrap();
    let store = open(&url_of(&redis)).await;
    let names: Vec<String> = (0..1_000).map(|number| format!("{number:03}")).collect();
    join_all(names.iter().map(|name| create(&*store, name))).await;
    let mut kept = Vec::new();
    for (name, row) in store.list(&all(), Page { after: None, limit: 1_000 }).await.unwrap().rows {
        let in_tag = redis.ask(&["EXISTS", &format!("tenure:{{00}}:k:{name}")]).unwrap();
        if in_tag.contains('1') {
            kept.push(name);
        } else {
            revision_of(store.write_if(&name, None, Expected::Revision(row.revision)).await);
        }
    }
    let listed = store.list(&all(), Page { after: None, limit: 20 }).await.unwrap();
    assert!(kept.len() > 10, "the first request must not suffice");
    assert_eq!(Vec::from_iter(listed.rows.into_iter().map(|row| row.0)), kept);
}

#[tokio::test]
async fn a_subscriber_is_notified_of_a_disconnect() {
    let redis = Redis::start(&[]).unwrap();
    let proxy = Proxy::to(redis.port).await.unwrap();
    let store = open(&format!("redis://127.0.0.1:{}", proxy.port())).await;
    let topic = Topic::new("t").unwrap();
    let mut listener = store.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(listener.next()).await, Some(Event::Listening));
    proxy.cut();
    assert_eq!(in_time(listener.next()).await, Some(Event::Listening));
    store.publish(&topic, Bytes::from_static(b"again")).await.unwrap();
    let received = in_time(listener.next()).await;
    assert_eq!(received, Some(Event::Message { topic, message: Bytes::from_static(b"again") }));
}

#[tokio::test]
async fn revisions_jump_after_a_sentinel_failover() {
    let watched = SentinelGroup::start().unwrap();
    let store = open(&sentinel_url(&watched)).await;
    assert_eq!(store.last_loss(), Some(0));
    let before = create(&*store, "k").await;
    let mut watch = watch(&*store).await;
    // Redis acknowledges before it replicates; without waiting, the write could be lost.
    watched.servers[0].await_replica().unwrap();
    watched.servers[0].server.kill().unwrap();
    let written = write_until_resolved(&*store, "k", Expected::Revision(before)).await;
    let Written::At(after) = written else { panic!("missing, or another writer changed it") };
    assert!(after.order() >= before.order() + (1 << 10), "{after:?} after {before:?}");
    assert_eq!(next_change_of(&mut watch, "k").await, Err(WatchError::Resync));
    assert!(store.last_loss() > Some(0));
}

#[tokio::test]
async fn the_first_replica_is_no_loss_but_a_return_from_being_a_replica_is() {
    let master = Redis::start(&[]).unwrap();
    let store = open(&url_of(&master)).await;
    create(&*store, "k").await;
    let _replica = Redis::start(&[("replicaof", &format!("127.0.0.1 {}", master.port))]).unwrap();
    master.await_replica().unwrap();
    read(&*store, "k").await;
    assert_eq!(store.last_loss(), Some(0));
    master
        .ask(&["REPLICAOF", "127.0.0.1", &tenure_test_databases::free_port().to_string()])
        .unwrap();
    master.ask(&["REPLICAOF", "NO", "ONE"]).unwrap();
    read(&*store, "k").await;
    assert!(store.last_loss() > Some(0));
}

#[tokio::test]
async fn a_master_is_left_when_the_sentinels_name_another() {
    let watched = SentinelGroup::start().unwrap();
    let store = open(&sentinel_url(&watched)).await;
    create(&*store, "k").await;
    // The sentinels cannot turn the old master into a replica, so it accepts writes for ever.
    watched.servers[0].ask(&["ACL", "SETUSER", "default", "-replicaof", "-slaveof"]).unwrap();
    watched.sentinels[0]
        .ask(&["SENTINEL", "FAILOVER", tenure_test_databases::redis::MASTER])
        .unwrap();
    crate::operations::eventually(async || {
        read(&*store, "k").await;
        store.last_loss().filter(|loss| *loss > 0).ok_or("no loss was noticed".to_owned())
    })
    .await;
}

#[tokio::test]
async fn a_cluster_survives_the_loss_of_a_master() {
    let cluster = Cluster::start().unwrap();
    let store = open(&cluster_url(&cluster)).await;
    let names: Vec<String> = (0..60).map(|number| format!("k{number}")).collect();
    let mut revisions = Vec::new();
    for name in &names {
        revisions.push(create(&*store, name).await);
    }
    let victim = cluster.masters()[0];
    victim.await_replica().unwrap();
    victim.server.kill().unwrap();
    let mut leaps = 0;
    for (name, before) in names.iter().zip(&revisions) {
        let written = write_until_resolved(&*store, name, Expected::Revision(*before)).await;
        let Written::At(after) = written else {
            panic!("{name} went, or another writer changed it")
        };
        assert!(after.order() > before.order());
        leaps += usize::from(after.order() >= before.order() + (1 << 10));
    }
    assert!(leaps > 0 && leaps < names.len(), "{leaps} of {} leapt", names.len());
    let mut watch = watch(&*store).await;
    create(&*store, "after").await;
    next_change_of(&mut watch, "after").await.unwrap();
}

#[tokio::test]
async fn topics_are_distributed_over_cluster_masters() {
    let cluster = Cluster::start().unwrap();
    let store = open(&cluster_url(&cluster)).await;
    let mut listeners = Vec::new();
    for number in 0..16 {
        let topic = Topic::new(&format!("t-{number}")).unwrap();
        let mut listener = store.subscribe(vec![topic.clone()]);
        assert_eq!(in_time(listener.next()).await, Some(Event::Listening));
        store.publish(&topic, Bytes::from_static(b"heard")).await.unwrap();
        let message = Event::Message { topic, message: Bytes::from_static(b"heard") };
        assert_eq!(in_time(listener.next()).await, Some(message));
        listeners.push(listener);
    }
    for master in cluster.masters() {
        let channels = master.ask(&["PUBSUB", "CHANNELS", "tenure:0:topic:*"]).unwrap();
        assert!(!channels.starts_with("*0"), "a master has no subscription");
    }
}

#[tokio::test]
async fn dropped_watches_end() {
    let redis = Redis::start(&[]).unwrap();
    let subscribers = async || redis.ask(&["CLIENT", "LIST"]).unwrap().matches(" sub=1 ").count();
    assert_dropped_watches_end(&*open(&url_of(&redis)).await, subscribers).await;
}

#[tokio::test]
async fn a_failed_snapshot_counts_as_a_full_disk() {
    let redis = Redis::start(&[("save", "3600 1")]).unwrap();
    let store = open(&url_of(&redis)).await;
    let revision = create(&*store, "a").await;
    read(&*store, "b").await;
    // The snapshot cannot replace a directory.
    std::fs::create_dir(redis.server.directory().join("dump.rdb")).unwrap();
    redis.ask(&["BGSAVE"]).unwrap();
    wait_until(async || redis.ask(&["PING"]).unwrap().contains("MISCONF")).await;
    for (name, expected) in [("a", Expected::Revision(revision)), ("b", Expected::Absent)] {
        let written = store.write_if(&key(name), value("next"), expected).await;
        assert!(matches!(written, Err(StoreError::Full { is_unknown: false, .. })), "{written:?}");
    }
    redis.server.kill().unwrap();
}
