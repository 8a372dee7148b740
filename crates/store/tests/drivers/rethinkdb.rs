//! RethinkDB. Tests that call `test_url` run on a real server if `TENURE_RETHINKDB_URL` names one; the others need the
//! stand-in.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::join_all;
use serde_json::json;
use tenure_stand_ins::rethinkdb::{Fault, Settings, StandIn, test_url};
use tenure_store::conformance::Fixture;
use tenure_store::vet::{self, Proxy, Subject, Verdict};
use tenure_store::{
    Event, Expected, OpenError, Page, Prefix, Store, StoreError, StoreUrl, Survives, Topic,
    WatchError, Written,
};

use crate::operations::{
    Certificate, WAIT_MAX, create, current_cursor, in_time, key, open, open_error, text, value,
    wait_until, watch,
};
use crate::watches::assert_dropped_watches_end;

pub(crate) async fn fixture() -> Fixture {
    let url = test_url().await.unwrap();
    crate::fixture(open(&url).await, open(&url).await)
}

async fn start() -> (StandIn, Arc<dyn Store>) {
    let server = StandIn::start(Settings::default()).await.unwrap();
    let store = open(&server.url()).await;
    (server, store)
}

async fn assert_refused(url: &str, words: &str) {
    let error = open_error(url).await;
    assert!(matches!(&error, OpenError::Unfit { why, .. } if why.contains(words)), "{error}");
}

#[tokio::test]
async fn silent_connections_are_replaced() {
    let server = StandIn::start(Settings::default()).await.unwrap();
    crate::silent_connections::check_silence(&server.url()).await;
}

#[tokio::test]
async fn every_promise_holds_under_faults() {
    let subject = Subject::new(test_url().await.unwrap().parse().unwrap());
    let faults = vet::Fault::ALL.into();
    let options = vet::Options { faults, faults_max: WAIT_MAX * 5, restart_within: None };
    let report = vet::run(subject, &options, &|_| {}, std::future::pending()).await.unwrap();
    let under_faults: Vec<_> = report.faults.iter().filter(|one| one.fault.is_some()).collect();
    assert_eq!(under_faults.len(), vet::promises_under_faults().count());
    for finding in under_faults {
        assert_eq!(finding.verdict, Verdict::Holds, "{}", finding.name);
    }
}

#[tokio::test]
async fn keys_that_differ_only_after_the_limit_of_an_id_are_listed_in_order() {
    let store = open(&test_url().await.unwrap()).await;
    let short = format!("long-{}/", std::process::id());
    let long = format!("{short}{}", "ü".repeat(100));
    let mut names: Vec<String> = (0..120).map(|number| format!("{long}{number:03}")).collect();
    names.insert(0, format!("{short}a"));
    names.push(format!("{short}\u{10ffff}z"));
    join_all(names.iter().map(|name| create(&*store, name))).await;
    for (prefix, expected) in [(short, &names[..]), (format!("{long}1"), &names[101..121])] {
        let (prefix, mut listed) = (Prefix::new(&prefix).unwrap(), Vec::<String>::new());
        let mut more = true;
        while more {
            let page = Page { after: listed.last().map(|name| key(name)), limit: 7 };
            let page = store.list(&prefix, page).await.unwrap();
            listed.extend(page.rows.iter().map(|(key, _)| key.to_string()));
            more = page.more;
        }
        assert_eq!(listed, expected);
    }
}

#[tokio::test]
async fn concurrent_processes_create_one_table() {
    let url: StoreUrl = test_url().await.unwrap().parse().unwrap();
    let url = StoreUrl { path: format!("tenure_test_{}", std::process::id()), ..url };
    let creations = (0..4).map(|_| async {
        let store = tenure_store::open(&url).await.unwrap();
        store.write_if(&key("k"), value("v"), Expected::Absent).await.unwrap()
    });
    let written = join_all(creations).await;
    assert_eq!(written.iter().filter(|written| **written != Written::Conflict).count(), 1);
}

#[tokio::test]
async fn an_interrupted_creation_of_the_table_does_not_block_the_next() {
    let (server, _store) = start().await;
    server.configure("name", "tenure_new_1");
    create(&*open(&server.url()).await, "k").await;
}

#[tokio::test]
async fn a_watch_does_not_report_a_write_that_is_not_committed() {
    let (server, store) = start().await;
    let first = create(&*store, "k").await;
    let mut changes = watch(&*store).await;
    server.inject(Fault::NotCommitted);
    let lost = store.write_if(&key("k"), value("lost"), Expected::Revision(first)).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    assert_eq!(in_time(changes.next()).await, Some(Err(WatchError::Resync)));

    let mut changes = watch(&*store).await;
    store.write_if(&key("k"), value("kept"), Expected::Revision(first)).await.unwrap();
    assert_eq!(in_time(changes.next()).await.unwrap().unwrap().value, value("kept"));
}

#[tokio::test]
async fn items_that_the_server_drops_are_reported_as_a_gap() {
    let (server, store) = start().await;
    let mut changes = watch(&*store).await;
    server.inject(Fault::FeedOverflow);
    create(&*store, "k").await;
    assert_eq!(in_time(changes.next()).await, Some(Err(WatchError::Resync)));

    let topic = Topic::new("t").unwrap();
    let mut events = store.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
    server.inject(Fault::FeedOverflow);
    store.publish(&topic, "m".into()).await.unwrap();
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
}

#[tokio::test]
async fn a_silent_server_ends_watches_and_the_next_one_is_used() {
    let (server, _store) = start().await;
    let proxy = Proxy::to(server.port).await.unwrap();
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", proxy.port(), server.port);
    let store = open(&format!("rethinkdb://{hosts}?timeout=4")).await;
    let mut changes = watch(&*store).await;
    proxy.hold_answers();
    assert_eq!(in_time(changes.next()).await, Some(Err(WatchError::Resync)));
    create(&*store, "k").await;
}

#[tokio::test]
async fn a_server_without_the_primary_replica_is_left() {
    let ((first, _store), (second, at_second)) = (start().await, start().await);
    let store = open(&format!("{},127.0.0.1:{}", first.url(), second.port)).await;
    first.inject(Fault::NoPrimary);
    let rejected = store.write_if(&key("k"), value("v"), Expected::Absent).await;
    assert!(matches!(rejected, Err(StoreError::Unavailable(_))), "{rejected:?}");
    store.write_if(&key("k"), value("v"), Expected::Absent).await.unwrap();
    assert_eq!(text(&*at_second, "k").await, "v");
}

#[tokio::test]
async fn unused_changefeeds_are_stopped() {
    let (server, store) = start().await;
    let await_changefeeds = async |count| wait_until(async || server.changefeeds() == count).await;
    join_all((0..4).map(|_| current_cursor(&*store))).await;
    store.subscribe(vec![Topic::new("t").unwrap()]).next().await;
    await_changefeeds(1).await;
    drop(store);
    await_changefeeds(0).await;
}

#[tokio::test]
async fn unsafe_and_foreign_tables_are_refused() {
    for (setting, value) in [("durability", "soft"), ("write_acks", "single"), ("primary_key", "k")]
    {
        let (server, _store) = start().await;
        server.configure(setting, value);
        assert_refused(&server.url(), setting).await;
    }
    let (server, _store) = start().await;
    server.fill_with(&json!({ "id": "format", "version": 2 }));
    assert_refused(&server.url(), "format 2").await;
    server.fill_with(&json!({ "id": "order-1" }));
    assert_refused(&server.url(), "another program").await;
}

#[tokio::test]
async fn only_three_replicas_survive_a_failover() {
    for (peers, survives) in [(1, Survives::Restart), (2, Survives::Failover)] {
        let server = StandIn::start(Settings { peers, ..Settings::default() }).await.unwrap();
        assert_eq!(open(&server.url()).await.capabilities().survives, survives);
    }
}

#[tokio::test]
async fn the_password_and_the_certificate_are_checked() {
    let (own, other) = (Certificate::new(), Certificate::new());
    let pem = [&own.certificate, &own.key].map(|file| std::fs::read_to_string(file).unwrap());
    let settings = Settings { password: "p@ß".into(), identity: Some(pem.into()), peers: 0 };
    let port = StandIn::start(settings).await.unwrap().port;
    let url = |password: &str, options: &str| {
        format!("rethinkdb://me:{password}@127.0.0.1:{port}/locks?{options}")
    };
    create(&*open(&url("p%40ß", &own.options())).await, "k").await;
    let rejected = open_error(&url("wrong", &own.options())).await;
    assert!(matches!(rejected, OpenError::Credentials { .. }), "{rejected}");
    for (options, words) in [(other.options().as_str(), "issued by `ca`"), ("timeout=2", "`tls`")] {
        let error = open_error(&url("p%40ß", options)).await.to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[tokio::test]
async fn dropped_watches_end() {
    let (server, store) = start().await;
    // All watches share the changefeed that the first list starts.
    current_cursor(&*store).await;
    assert_dropped_watches_end(&*store, async || server.changefeeds()).await;
}
