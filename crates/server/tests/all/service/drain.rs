//! Draining: what a server still does before it ends.

use std::time::Duration;

use reqwest::StatusCode;
use serde_json::json;
use tenure_server::Listen;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::Instant;

use super::eventually;
use crate::fixture::{KEY, Server, answer};

#[tokio::test]
async fn a_drain_rejects_waiters_and_lets_holders_renew() {
    let long = Duration::from_secs(600);
    let server = Server::start(|config| config.connections.header_timeout = long).await;
    // Without a connection the drain would end by itself.
    let _idle = server.connect().await;
    let lease = server.post("/v1/locks/a/acquire", json!({"ttl": 60})).await.body["lease"].clone();
    let waiting = tokio::spawn({
        let wait = json!({"wait": 60, "request_id": "my-request-1"});
        let request = server.request(reqwest::Method::POST, "/v1/locks/a/acquire").json(&wait);
        answer(request)
    });
    let metrics = server.service.app().metrics.clone();
    eventually("it waits", || async { metrics.delayed_responses() == 1 }).await;
    server.service.app().drain.begin(long);

    let rejected = waiting.await.unwrap();
    assert_eq!(rejected.status, StatusCode::SERVICE_UNAVAILABLE, "{rejected:?}");
    assert_eq!(rejected.body["reason"], "draining");
    assert!(rejected.headers.contains_key("retry-after"));
    let ready = answer(server.client.get(format!("{}/readyz", server.url))).await;
    assert_eq!(
        (ready.status, &ready.body["reason"]),
        (StatusCode::SERVICE_UNAVAILABLE, &json!("draining"))
    );
    let healthy = answer(server.client.get(format!("{}/healthz", server.url))).await;
    assert_eq!(healthy.status, StatusCode::OK);

    let renewed = server.post("/v1/locks/a/renew", json!({"lease": lease})).await;
    assert_eq!(renewed.status, StatusCode::OK);
    let queue = server.get("/v1/locks/a").await.body["queue"].clone();
    assert_eq!(queue.as_array().map(Vec::len), Some(1), "the queue position is kept: {queue}");
    server.post("/v1/release", json!({"request_id": "my-request-1", "name": "a"})).await;
    let released = server.post("/v1/locks/a/release", json!({"lease": lease})).await;
    assert_eq!(released.status, StatusCode::OK);
    // No lock is held, so the drain ends before its time.
    server.stop(long).await;
}

#[tokio::test]
async fn a_drain_without_a_time_uses_the_configured_one() {
    let server = Server::start(|config| config.settings.drain = Duration::from_secs(7)).await;
    server.post("/v1/locks/a/acquire", json!({"ttl": 60})).await;
    let before = Instant::now();
    assert_eq!(server.post("/v1/drain", json!({})).await.status, StatusCode::OK);
    let began = server.service.app().drain.until().unwrap() - Duration::from_secs(7);
    assert!((before..=Instant::now()).contains(&began));
}

#[tokio::test]
async fn a_drain_ends_in_time_and_grants_survive_it() {
    let server = Server::start(|config| {
        config.settings.durability = tenure_log::Durability::Disk;
        config.connections.header_timeout = Duration::from_secs(600);
    })
    .await;
    let _idle = server.connect().await;
    let token = server.post("/v1/locks/a/acquire", json!({"ttl": 600})).await.body["token"].clone();
    let dir = server.stop(Duration::from_millis(300)).await;
    let again = Server::start_in(dir, |config| {
        config.settings.durability = tenure_log::Durability::Disk;
    })
    .await;
    let lock = again.get("/v1/locks/a").await.body;
    assert_eq!((&lock["state"], &lock["holders"][0]["token"]), (&json!("held"), &token));
}

#[tokio::test]
async fn a_drain_waits_for_a_client_that_reads_slowly() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tenure.sock");
    let server =
        Server::start_in(dir, |config| config.listen.push(Listen::Unix(path.clone()))).await;
    let value = json!("x".repeat(1_000_000));
    let put = server.request(reqwest::Method::PUT, "/v1/tables/t/rows/a").json(&value);
    assert_eq!(answer(put.header("if-none-match", "*")).await.status, StatusCode::CREATED);
    let mut stream = UnixStream::connect(&path).await.unwrap();
    let get = format!("GET /v1/tables/t/rows/a HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {KEY}");
    stream.write_all(format!("{get}\r\n\r\n").as_bytes()).await.unwrap();
    stream.read_u8().await.unwrap();
    server.service.app().drain.begin(Duration::from_secs(600));
    // Real time: after the drain, connections have 5 s.
    tokio::time::sleep(Duration::from_secs(7)).await;
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.unwrap();
    assert!(rest.ends_with(&value.to_string()), "{} bytes", rest.len());
}
