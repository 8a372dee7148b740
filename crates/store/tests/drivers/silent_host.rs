//! The first host of a URL accepts connections, and never answers.

use std::net::TcpListener;

use futures::StreamExt;
use tenure_store::{Event, StoreUrl, Topic};
use tenure_test_databases::Database;

use crate::operations::{create, in_time};

async fn check_start(database: &str, timeout: &str) {
    let server = Database::named(database).unwrap().start().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut url: StoreUrl = server.url.parse().unwrap();
    url.hosts.insert(0, ("127.0.0.1".into(), Some(silent.local_addr().unwrap().port())));
    url.options.insert("timeout".into(), timeout.into());
    let store = in_time(tenure_store::open(&url)).await.unwrap();
    in_time(create(&*store, "k")).await;
    let mut events = store.subscribe(vec![Topic::new("t").unwrap()]);
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
    match database {
        "postgres" => drop(in_time(tenure_store::connect_to_postgres(&url)).await.unwrap()),
        "mysql" => drop(in_time(tenure_store::connect_to_mysql(&url)).await.unwrap()),
        _ => {}
    }
}

#[tokio::test]
async fn postgres_starts() {
    check_start("postgres", "10m").await;
}

#[tokio::test]
async fn mysql_starts() {
    check_start("mysql", "10m").await;
}

#[tokio::test]
async fn etcd_starts() {
    check_start("etcd", "10m").await;
}

#[tokio::test]
async fn nats_starts() {
    check_start("nats", "10s").await;
}

#[tokio::test]
async fn zookeeper_starts() {
    check_start("zookeeper", "10s").await;
}
