//! etcd: the fixture of the conformance suite, and failures of members and networks.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use tenure_store::conformance::Fixture;
use tenure_store::vet::Proxy;
use tenure_store::{
    Cursor, Event, Expected, Found, OpenError, Prefix, Revision, Store, StoreError, Survives,
    Topic, WatchError, Written,
};
use tenure_test_databases::etcd::{Certificates, Etcd};
use tenure_test_databases::{loopback, proxy};

use crate::log_capture;
use crate::operations::{
    Certificate, create, current_cursor, eventually, in_time, key, next_change_of, open, read,
    revision_of, text, try_open, value, wait_until, watch, write_until_resolved,
};
use crate::watches::assert_dropped_watches_end;

pub(crate) async fn single_fixture() -> Fixture {
    static SERVER: OnceLock<Etcd> = OnceLock::new();
    fixture(&url_of(SERVER.get_or_init(|| Etcd::start(1).unwrap()))).await
}

pub(crate) async fn cluster_fixture() -> Fixture {
    static SERVERS: OnceLock<Etcd> = OnceLock::new();
    fixture(&url_of(SERVERS.get_or_init(|| Etcd::start(3).unwrap()))).await
}

async fn fixture(url: &str) -> Fixture {
    crate::fixture(open(url).await, open(url).await)
}

fn url_of(etcd: &Etcd) -> String {
    format!("etcd://{}", etcd.addresses())
}

/// A proxy in front of the only member, and the URL through it.
async fn proxied(etcd: &Etcd) -> (Proxy, String) {
    let proxy = Proxy::to(etcd.members[0].port).await.unwrap();
    let url = format!("etcd://127.0.0.1:{}", proxy.port());
    (proxy, url)
}

fn everything() -> Prefix {
    Prefix::new("").unwrap()
}

#[tokio::test]
async fn acknowledged_writes_and_watches_survive_a_crash() {
    let etcd = Etcd::start(1).unwrap();
    let store = open(&url_of(&etcd)).await;
    assert_eq!(store.capabilities().survives, Survives::Restart);
    let before = create(&*store, "kept").await;
    let mut watch = watch(&*store).await;
    create(&*store, "seen").await;
    next_change_of(&mut watch, "seen").await.unwrap();
    etcd.members[0].server.kill().unwrap();
    let down = store.get(&key("kept")).await;
    assert!(matches!(down, Err(StoreError::Unavailable(_))), "{down:?}");
    let down = store.write_if(&key("down"), value("x"), Expected::Absent).await;
    assert!(matches!(down, Err(StoreError::Unavailable(_))), "expected no answer: {down:?}");
    etcd.members[0].start_again().unwrap();
    assert_eq!(text(&*store, "kept").await, "first");
    let written = write_until_resolved(&*store, "kept", Expected::Revision(before)).await;
    let Written::At(after) = written else { panic!("there was no other writer") };
    let reported = next_change_of(&mut watch, "kept").await.unwrap();
    assert_eq!(reported.revision, after);
}

#[tokio::test]
async fn a_watch_survives_a_disconnect() {
    let etcd = Etcd::start(1).unwrap();
    let (proxy, url) = proxied(&etcd).await;
    let store = open(&url).await;
    let direct = open(&url_of(&etcd)).await;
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
    let etcd = Etcd::start(1).unwrap();
    let (proxy, url) = proxied(&etcd).await;
    let store = open(&format!("{url}/?timeout=1")).await;
    let direct = open(&url_of(&etcd)).await;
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
async fn a_write_stays_unknown_if_its_time_ends_during_the_search_for_another_member() {
    let etcd = Etcd::start(1).unwrap();
    let (proxy, url) = proxied(&etcd).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    // Shorter than that search.
    let url = format!("{url},{}/?timeout=0.45", silent.local_addr().unwrap());
    let store = eventually(async || try_open(&url).await).await;
    let direct = open(&url_of(&etcd)).await;
    let key = key("k");
    proxy.hold_answers();
    let cut = async {
        wait_until(async || matches!(read(&*direct, "k").await, Found::Row(_))).await;
        proxy.cut();
    };
    let (lost, ()) = tokio::join!(store.write_if(&key, value("1"), Expected::Absent), cut);
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
}

#[tokio::test]
async fn an_interrupted_write_is_unknown() {
    let etcd = Etcd::start(1).unwrap();
    let (proxy, url) = proxied(&etcd).await;
    let store = open(&url).await;
    let direct = open(&url_of(&etcd)).await;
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
async fn a_late_write_loses_to_the_write_that_resolved_it() {
    let etcd = Etcd::start(1).unwrap();
    let (proxy, url) = proxied(&etcd).await;
    let store = open(&format!("{url}/?timeout=1")).await;
    let direct = open(&url_of(&etcd)).await;
    let first = create(&*store, "k").await;
    proxy.hold_requests();
    let held = store.write_if(&key("k"), value("held"), Expected::Revision(first)).await;
    assert!(matches!(held, Err(StoreError::Unknown(_))), "{held:?}");
    assert_eq!(text(&*direct, "k").await, "first", "a read does not resolve the write");
    let settled = write_until_resolved(&*direct, "k", Expected::Revision(first)).await;
    assert!(matches!(settled, Written::At(_)));
    proxy.let_go();
    // This read uses the connection of the delayed write, so its answer comes after that write.
    read(&*store, "k").await;
    assert_eq!(text(&*direct, "k").await, "settled");
}

#[tokio::test]
async fn a_paused_member_causes_a_timeout() {
    let etcd = Etcd::start(1).unwrap();
    let store = open(&format!("{}/?timeout=1", url_of(&etcd))).await;
    let first = create(&*store, "k").await;
    etcd.members[0].server.pause().unwrap();
    let asked = in_time(store.write_if(&key("k"), value("x"), Expected::Revision(first))).await;
    assert!(matches!(asked, Err(StoreError::Unknown(_))), "{asked:?}");
    let asked = in_time(store.get(&key("k"))).await;
    assert!(matches!(asked, Err(StoreError::Unavailable(_))), "{asked:?}");
    etcd.members[0].server.resume().unwrap();
    write_until_resolved(&*store, "k", Expected::Revision(first)).await;
    read(&*store, "k").await;
}

#[tokio::test]
async fn a_compacted_history_causes_a_resync() {
    let etcd = Etcd::start(1).unwrap();
    let store = open(&url_of(&etcd)).await;
    let cursor = current_cursor(&*store).await;
    create(&*store, "a").await;
    let last = create(&*store, "b").await;
    let compact = format!("{{\"revision\": {}}}", last.order());
    let answer = etcd.members[0].ask("POST", "/v3/kv/compaction", &compact).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let mut late = store.watch(everything(), cursor);
    assert_eq!(in_time(late.next()).await, Some(Err(WatchError::Resync)));
    let mut watch = watch(&*store).await;
    create(&*store, "c").await;
    next_change_of(&mut watch, "c").await.unwrap();
}

#[tokio::test]
async fn a_foreign_or_future_cursor_causes_a_resync() {
    let etcd = Etcd::start(1).unwrap();
    let store = open(&url_of(&etcd)).await;
    let cursor = current_cursor(&*store).await;
    let (cluster, _) = cursor.as_str().split_once('-').unwrap();
    for stranger in ["1-1".to_owned(), format!("{cluster}-1000000")] {
        let mut watch = store.watch(everything(), Cursor::new(stranger));
        assert_eq!(in_time(watch.next()).await, Some(Err(WatchError::Resync)));
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_a_leader_change() {
    let etcd = Etcd::start(3).unwrap();
    let store = open(&format!("{}/?timeout=5", url_of(&etcd))).await;
    assert_eq!(store.capabilities().survives, Survives::Failover);
    let mut watch = watch(&*store).await;
    let mut revision = create(&*store, "k").await;
    let leader = etcd.leader().expect("the cluster has a leader");
    etcd.members[leader].server.kill().unwrap();
    for _ in 0..20 {
        match write_until_resolved(&*store, "k", Expected::Revision(revision)).await {
            Written::At(next) => revision = next,
            // An earlier write of this loop, whose answer was lost.
            Written::Conflict => {
                let tenure_store::Found::Row(row) = read(&*store, "k").await else {
                    panic!("an acknowledged write is missing")
                };
                assert!(row.revision > revision);
                revision = row.revision;
            }
        }
    }
    let reported = in_time(async {
        loop {
            let change = watch.next().await.expect("the watch continues").expect("no gap");
            if change.revision == revision {
                return change;
            }
        }
    });
    assert_eq!(reported.await.value, value("settled"));
    etcd.members[leader].start_again().unwrap();
    assert_eq!(text(&*store, "k").await, "settled");
}

#[tokio::test]
async fn requests_time_out_without_a_majority() {
    let etcd = Etcd::start(3).unwrap();
    let store = open(&format!("{}/?timeout=2", url_of(&etcd))).await;
    let first = create(&*store, "k").await;
    let mut watch = watch(&*store).await;
    for member in &etcd.members[..2] {
        member.server.kill().unwrap();
    }
    let asked = in_time(store.write_if(&key("k"), value("x"), Expected::Revision(first))).await;
    assert!(asked.is_err(), "a minority accepted a write: {asked:?}");
    let asked = in_time(store.get(&key("k"))).await;
    assert!(
        matches!(asked, Err(StoreError::Unavailable(_))),
        "a minority answered a read: {asked:?}"
    );
    // Neither member serves without the other, so both are started before waiting for one.
    for member in &etcd.members[..2] {
        member.server.start(|| true).unwrap();
    }
    write_until_resolved(&*store, "k", Expected::Revision(first)).await;
    next_change_of(&mut watch, "k").await.unwrap();
}

/// Enables authentication; returns a URL with a user that may do everything.
fn with_users(etcd: &Etcd) -> String {
    let password = format!("{:x}", std::process::id().wrapping_mul(2_654_435_761));
    for (path, body) in [
        ("/v3/auth/user/add", format!("{{\"name\": \"root\", \"password\": \"{password}\"}}")),
        ("/v3/auth/role/add", "{\"name\": \"root\"}".into()),
        ("/v3/auth/user/grant", "{\"user\": \"root\", \"role\": \"root\"}".into()),
        ("/v3/auth/enable", "{}".into()),
    ] {
        let answer = etcd.members[0].ask("POST", path, &body).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    }
    format!("etcd://root:{password}@{}", etcd.addresses())
}

#[tokio::test]
async fn a_wrong_password_is_reported() {
    let etcd = Etcd::start(1).unwrap();
    let port = etcd.members[0].port;
    let right = open(&with_users(&etcd)).await;
    let mut watch = watch(&*right).await;
    create(&*right, "k").await;
    next_change_of(&mut watch, "k").await.unwrap();
    for wrong in [format!("etcd://root:wrong@127.0.0.1:{port}"), url_of(&etcd)] {
        let error = try_open(&wrong).await.err().unwrap();
        assert!(matches!(error, OpenError::Credentials { .. }), "{error}");
        assert!(!error.to_string().contains("wrong@"), "{error}");
    }
}

/// The number of logins that the members have processed since they were started.
fn logins(etcd: &Etcd) -> u32 {
    let of = |metrics: String| -> u32 {
        let lines = metrics.lines().filter(|line| {
            line.starts_with("grpc_server_started_total") && line.contains("\"Authenticate\"")
        });
        lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u32>().ok()).sum()
    };
    etcd.members.iter().map(|member| of(member.metrics().unwrap())).sum()
}

#[tokio::test]
async fn an_expired_token_causes_one_login_for_all_requests() {
    for members in [1, 3] {
        let etcd = Etcd::start(members).unwrap();
        let url = with_users(&etcd);
        let store = open(&url).await;
        let mut watch = watch(&*store).await;
        create(&*store, "k").await;
        next_change_of(&mut watch, "k").await.unwrap();
        // Members forget all tokens when they stop.
        for member in &etcd.members {
            member.server.kill().unwrap();
        }
        etcd.start_again().unwrap();
        // Only the watch gets a new login.
        let direct = open(&url).await;
        create(&*direct, "after").await;
        next_change_of(&mut watch, "after").await.unwrap();
        let reads = (0..300).map(|_| text(&*store, "k"));
        let reads = in_time(futures::future::join_all(reads)).await;
        assert!(reads.iter().all(|text| text == "first"));
        let logins = logins(&etcd);
        assert!((1..=5).contains(&logins), "{logins} logins at {members} members");
    }
}

#[tokio::test]
async fn a_full_database_is_logged_with_a_remedy() {
    log_capture::install();
    let etcd = Etcd::start_with(1, &["--quota-backend-bytes=4194304"]).unwrap();
    let store = open(&url_of(&etcd)).await;
    assert_eq!(log_capture::events("store_warning"), [""; 0]);
    let big = Some(Bytes::from(vec![7; 200_000]));
    let mut expected = Expected::Absent;
    let full = loop {
        match store.write_if(&key("k"), big.clone(), expected).await {
            Ok(Written::At(revision)) => expected = Expected::Revision(revision),
            Ok(Written::Conflict) => panic!("there is no other writer"),
            Err(error) => break error,
        }
    };
    assert!(
        matches!(&full, StoreError::Full { why, is_unknown: true } if why.contains("disarm")),
        "{full}"
    );
    for _ in 0..3 {
        store.write_if(&key("k"), big.clone(), expected).await.unwrap_err();
        read(&*store, "k").await;
    }
    let failing = log_capture::events("store_failing");
    assert!(failing.len() == 1 && failing[0].contains("database space exceeded"), "{failing:?}");
    let refused = try_open(&url_of(&etcd)).await.err().unwrap().to_string();
    assert!(refused.contains("disarm"), "{refused}");
    let warnings = log_capture::events("store_warning");
    assert!(warnings.len() == 1 && warnings[0].contains("NOSPACE"), "{warnings:?}");
}

/// Writes 2.4 MB, which is more than half of [`SMALL_QUOTA`].
async fn fill_history(store: &dyn Store, name: &str) {
    let mut revision = create(store, name).await;
    for _ in 0..24 {
        let big = Some(Bytes::from(vec![7; 100_000]));
        revision = revision_of(store.write_if(&key(name), big, Expected::Revision(revision)).await);
    }
}

/// Lets each store do what a server does, after `minutes` on the clock of this process.
async fn compact_after(minutes: u64, stores: &[&Arc<dyn Store>]) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(minutes * 60)).await;
    tokio::time::resume();
    for store in stores {
        store.compact_history().await.unwrap();
    }
}

fn is_readable(etcd: &Etcd, revision: Revision) -> bool {
    let range = format!("{{\"key\": \"YQ==\", \"revision\": {}}}", revision.order());
    etcd.members[0].ask("POST", "/v3/kv/range", &range).unwrap().starts_with("HTTP/1.1 200")
}

/// Without the batches of its backend, a member reports each write in its size at once.
const SMALL_QUOTA: [&str; 2] = ["--quota-backend-bytes=4194304", "--backend-batch-limit=1"];

#[tokio::test]
async fn one_server_compacts_the_old_history_of_a_half_full_database() {
    let etcd = Etcd::start_with(1, &SMALL_QUOTA).unwrap();
    let (one, other) = (open(&url_of(&etcd)).await, open(&url_of(&etcd)).await);
    let first = create(&*one, "a").await;
    create(&*one, "b").await;
    for minutes in [0, 6] {
        compact_after(minutes, &[&one, &other]).await;
    }
    assert!(is_readable(&etcd, first), "there is room");
    let young = create(&*one, "c").await;
    fill_history(&*one, "d").await;
    compact_after(1, &[&one, &other]).await;
    assert!(!is_readable(&etcd, first) && is_readable(&etcd, young));
    compact_after(5, &[&other]).await;
    assert!(is_readable(&etcd, young), "it leaves that to the first server");
    compact_after(2, &[&other]).await;
    assert!(!is_readable(&etcd, young));
}

#[tokio::test]
async fn a_compacted_deletion_causes_a_resync() {
    let etcd = Etcd::start(1).unwrap();
    let store = open(&url_of(&etcd)).await;
    let created = create(&*store, "k").await;
    let cursor = current_cursor(&*store).await;
    let deleted = store.write_if(&key("k"), None, Expected::Revision(created)).await;
    let compact = format!("{{\"revision\": {}, \"physical\": true}}", revision_of(deleted).order());
    let answer = etcd.members[0].ask("POST", "/v3/kv/compaction", &compact).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let mut late = store.watch(everything(), cursor);
    assert_eq!(in_time(late.next()).await, Some(Err(WatchError::Resync)));
}

/// etcd closes connections whose clients send pings while idle.
#[tokio::test]
async fn idle_connections_send_no_pings() {
    let etcd = Etcd::start(1).unwrap();
    let (sent, connections) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (counted, connected) = (sent.clone(), connections.clone());
    let proxy = proxy::Proxy::start(loopback(etcd.members[0].port), move |flow| {
        if flow.direction == proxy::Direction::Requests {
            connected.fetch_add(1, Ordering::Relaxed);
        }
        flow.forward_after(|bytes| _ = counted.fetch_add(bytes.len(), Ordering::Relaxed))
    });
    let store = open(&format!("etcd://{}", proxy.address)).await;
    create(&*store, "k").await;
    // Real time: by then, HTTP/2 has finished everything that belongs to the last answer.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let before = sent.load(Ordering::Relaxed);
    // Real time: the silence of an idle connection is the subject.
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(sent.load(Ordering::Relaxed), before);
    assert_eq!(text(&*store, "k").await, "first");
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn tls_certificates_are_verified() {
    let ours = Certificate::new();
    let (certificate, key) = (&*ours.certificate, &*ours.key);
    let shown = Certificates { authority: certificate, certificate, key };
    let etcd = Etcd::start_encrypted(&shown).unwrap();
    let store = open(&format!("{}/?{}", url_of(&etcd), ours.options())).await;
    create(&*store, "k").await;
    assert_eq!(text(&*store, "k").await, "first");
    let strange = Certificate::new();
    let only_authority = format!("ca={}", certificate.display());
    for (options, advice) in [
        ("tls=on", "`ca`"),
        (&strange.options(), "`ca`"),
        ("", "`ca`"),
        (&only_authority, "`cert`"),
    ] {
        let error =
            try_open(&format!("{}/?timeout=2&{options}", url_of(&etcd))).await.err().unwrap();
        assert!(matches!(error, OpenError::Unavailable { .. }), "{options}: {error}");
        assert!(error.to_string().contains(advice), "{options}: {error}");
    }
}

#[tokio::test]
async fn data_of_another_version_is_not_modified() {
    let etcd = Etcd::start(1).unwrap();
    // The key `other/format` with the value `9`, in base64.
    let put = "{\"key\": \"b3RoZXIvZm9ybWF0\", \"value\": \"OQ==\"}";
    etcd.members[0].ask("POST", "/v3/kv/put", put).unwrap();
    let before = etcd.members[0].ask("POST", "/v3/kv/range", "{\"key\": \"AA==\"}").unwrap();
    let error = try_open(&format!("{}/other", url_of(&etcd))).await.err().unwrap();
    assert!(matches!(&error, OpenError::Unfit { why, .. } if why.contains('9')), "{error}");
    let after = etcd.members[0].ask("POST", "/v3/kv/range", "{\"key\": \"AA==\"}").unwrap();
    let revision = |answer: &str| {
        let (_, rest) = answer.split_once("\"revision\":\"").expect("an answer has a header");
        rest.split('"').next().map(str::to_owned)
    };
    assert_eq!(revision(&before), revision(&after));
}

#[tokio::test]
async fn a_subscriber_is_notified_of_a_disconnect() {
    let etcd = Etcd::start(1).unwrap();
    let (proxy, url) = proxied(&etcd).await;
    let store = open(&url).await;
    let topic = Topic::new("t").unwrap();
    let mut listener = store.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(listener.next()).await, Some(Event::Listening));
    proxy.cut();
    assert_eq!(in_time(listener.next()).await, Some(Event::Listening));
    let message = Bytes::from_static(b"again");
    let sent = in_time(async {
        while store.publish(&topic, message.clone()).await.is_err() {
            tokio::task::yield_now().await;
        }
        listener.next().await
    });
    assert_eq!(sent.await, Some(Event::Message { topic, message }));
}

#[tokio::test]
async fn a_subscriber_at_a_lagging_member_gets_no_earlier_messages() {
    let etcd = Etcd::start(3).unwrap();
    let leader = etcd.leader().unwrap();
    let (leader, follower) = (&etcd.members[leader], &etcd.members[(leader + 1) % 3]);
    let publisher = open(&format!("etcd://127.0.0.1:{}", leader.port)).await;
    let subscriber = open(&format!("etcd://127.0.0.1:{}", follower.port)).await;
    let topic = Topic::new("t").unwrap();
    follower.server.pause().unwrap();
    for _ in 0..100 {
        publisher.publish(&topic, vec![0; 30_000].into()).await.unwrap();
    }
    follower.server.resume().unwrap();
    let mut events = subscriber.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
    let first = in_time(async {
        // The resumed member can start an election.
        while publisher.publish(&topic, Bytes::new()).await.is_err() {}
        loop {
            if let Event::Message { message, .. } = events.next().await.unwrap() {
                return message;
            }
        }
    });
    assert_eq!(first.await.len(), 0);
}

#[tokio::test]
async fn dropped_watches_end() {
    let etcd = Etcd::start(1).unwrap();
    let watchers_and_streams = async || {
        let metrics = etcd.members[0].metrics().unwrap();
        let gauges = metrics.lines().filter(|line| line.starts_with("etcd_debugging_mvcc_watch"));
        gauges.map(|line| line.split_once(' ').unwrap().1.parse::<usize>().unwrap()).sum()
    };
    assert_dropped_watches_end(&*open(&url_of(&etcd)).await, watchers_and_streams).await;
}

#[tokio::test]
async fn watches_that_are_not_read_block_no_write() {
    let etcd = Etcd::start(1).unwrap();
    let (store, mut unread) = (open(&url_of(&etcd)).await, Vec::new());
    for name in ["a", "b", "c", "d"] {
        let mut changes = watch(&*store).await;
        create(&*store, name).await;
        next_change_of(&mut changes, name).await.unwrap();
        unread.push(changes);
    }
    for number in 0..32 {
        let large = Some(Bytes::from(vec![0; 128 << 10]));
        revision_of(store.write_if(&key(&number.to_string()), large, Expected::Absent).await);
    }
}
