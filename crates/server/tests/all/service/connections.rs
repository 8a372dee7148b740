//! Limits on connections and on their duration.

use std::time::{Duration, Instant};

use reqwest::StatusCode;
use serde_json::json;
use tenure_server::{Exit, Listen, Service};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

use super::{exchange, read_until_closed};
use crate::fixture::{KEY, Server, config, soon};

#[tokio::test]
async fn a_stale_unix_socket_is_replaced_and_a_live_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tenure.sock");
    // The file stays, as after `kill -9`.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let listen = Listen::Unix(path.clone());
    let _server = Server::start(|config| config.listen.push(listen.clone())).await;
    UnixStream::connect(&path).await.expect("the socket is replaced");
    let mut second = config(&dir, "");
    second.listen.push(listen);
    let refused = Service::start(second).await.err().expect("the socket is in use");
    assert_eq!(refused.exit(), Exit::Port, "{refused}");
    UnixStream::connect(&path).await.expect("the first one still listens there");
}

#[tokio::test]
async fn a_file_that_is_not_a_socket_is_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("precious");
    std::fs::write(&path, "text").unwrap();
    let mut config = config(&dir, "");
    config.listen.push(Listen::Unix(path.clone()));
    let refused = Service::start(config).await.err().expect("there is a file");
    assert_eq!(refused.exit(), Exit::Port, "{refused}");
    assert_eq!(std::fs::read(&path).unwrap(), b"text");
}

/// A connection that has had a response, and a time before its request. A short `header_timeout` may close a connection
/// before the test has sent anything: then another one is opened.
async fn used_connection(server: &Server) -> (TcpStream, Instant) {
    let request = b"GET /healthz HTTP/1.1\r\nhost: t\r\n\r\n";
    soon(async {
        loop {
            let (mut stream, before) = (server.connect().await, Instant::now());
            if exchange(&mut stream, request).await.starts_with("HTTP/1.1 200") {
                return (stream, before);
            }
        }
    })
    .await
}

#[tokio::test]
async fn incomplete_headers_close_the_connection() {
    let server = Server::start(|config| {
        config.connections.header_timeout = Duration::from_millis(300);
    })
    .await;
    let mut silent = server.connect().await;
    let mut slow = server.connect().await;
    slow.write_all(b"GET /v1 HTTP/1.1\r\nhost: t\r\nx: ").await.unwrap();
    let (mut later, _) = used_connection(&server).await;
    later.write_all(b"GET /v1 HTT").await.unwrap();
    for stream in [&mut silent, &mut slow, &mut later] {
        read_until_closed(stream).await;
    }
}

#[tokio::test]
async fn the_idle_timeout_applies_between_requests() {
    let server = Server::start(|config| {
        config.connections.header_timeout = Duration::from_millis(200);
        config.connections.idle_timeout = Duration::from_millis(1500);
    })
    .await;
    let (mut stream, before) = used_connection(&server).await;
    read_until_closed(&mut stream).await;
    assert!(before.elapsed() >= Duration::from_millis(1500), "closed after {:?}", before.elapsed());
}

#[tokio::test]
async fn a_missing_body_closes_the_connection() {
    let server = Server::memory().await;
    let request = format!(
        "POST /v1/locks/a/acquire HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {KEY}\r\n\
         content-type: application/json\r\ncontent-length: 100\r\n\r\n{{"
    );
    let mut stream = server.connect().await;
    stream.write_all(request.as_bytes()).await.unwrap();
    read_until_closed(&mut stream).await;
    assert!(server.get("/v1/locks/a").await.body["latest_token"].is_null());
}

#[tokio::test]
async fn at_the_limit_an_idle_connection_is_closed_for_a_holder() {
    let server = Server::start(|config| {
        config.connections.total_max = 32;
        config.connections.header_timeout = Duration::from_secs(600);
    })
    .await;
    let lease = server.post("/v1/locks/a/acquire", json!({})).await.body["lease"].clone();
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(server.connect().await);
    }
    let fresh = reqwest::Client::builder().no_proxy().build().unwrap();
    let renew = fresh.post(format!("{}/v1/locks/a/renew", server.url)).bearer_auth(KEY);
    let renewed = renew.json(&json!({"lease": lease})).send().await.unwrap();
    assert_eq!(renewed.status(), StatusCode::OK);
    read_until_closed(&mut idle[0]).await;
}

#[tokio::test]
async fn waiters_on_all_connections_do_not_block_renewals() {
    let server = Server::start(|config| config.connections.total_max = 32).await;
    let lease = server.post("/v1/locks/a/acquire", json!({})).await.body["lease"].clone();
    let mut waiters = Vec::new();
    for _ in 0..40 {
        let wait = format!(
            "POST /v1/locks/a/acquire HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {KEY}\r\n\
             content-type: application/json\r\ncontent-length: 11\r\n\r\n{{\"wait\":60}}"
        );
        let mut stream = server.connect().await;
        // Connections above the limit get an error and are closed.
        let _ = stream.write_all(wait.as_bytes()).await;
        waiters.push(stream);
    }
    super::eventually("a reserved connection is free for a renewal", || async {
        let fresh = reqwest::Client::builder().no_proxy().build().unwrap();
        let renew = fresh.post(format!("{}/v1/locks/a/renew", server.url)).bearer_auth(KEY);
        let renewed = renew.json(&json!({"lease": lease})).send().await;
        renewed.is_ok_and(|answer| answer.status() == StatusCode::OK)
    })
    .await;
}

#[tokio::test]
async fn an_address_at_its_limit_has_a_reserve_for_renewals() {
    let server = Server::start(|config| {
        config.connections.per_address_max = 2;
        config.connections.loopback_too = true;
    })
    .await;
    let held = server.post("/v1/locks/a/acquire", json!({})).await;
    assert_eq!(held.status, StatusCode::OK);
    let wait = format!(
        "POST /v1/locks/a/acquire HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {KEY}\r\n\
         content-type: application/json\r\ncontent-length: 11\r\n\r\n{{\"wait\":60}}"
    );
    let mut busy = [server.connect().await, server.connect().await];
    for stream in &mut busy {
        stream.write_all(wait.as_bytes()).await.unwrap();
    }
    let metrics = server.service.app().metrics.clone();
    super::eventually("both wait", || async { metrics.delayed_responses() == 2 }).await;
    let fresh = reqwest::Client::builder().no_proxy().build().unwrap();
    let renew = fresh.post(format!("{}/v1/locks/a/renew", server.url)).bearer_auth(KEY);
    let renewed = renew.json(&json!({"lease": held.body["lease"]})).send().await.unwrap();
    assert_eq!(renewed.status(), StatusCode::OK);
    let answer = exchange(&mut server.connect().await, wait.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert!(answer.contains("connections_per_address") && answer.contains("retry-after: 1"));
}

#[tokio::test]
async fn a_disconnected_waiter_leaves_the_queue() {
    let server = Server::memory().await;
    server.post("/v1/locks/a/acquire", json!({})).await;
    let wait = format!(
        "POST /v1/locks/a/acquire HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {KEY}\r\n\
         content-type: application/json\r\ncontent-length: 11\r\n\r\n{{\"wait\":60}}"
    );
    let mut stream = server.connect().await;
    stream.write_all(wait.as_bytes()).await.unwrap();
    let queued = |n: usize| {
        let server = &server;
        async move {
            let queue = server.get("/v1/locks/a").await.body["queue"].clone();
            queue.as_array().is_some_and(|queue| queue.len() == n)
        }
    };
    super::eventually("it waits", || queued(1)).await;
    drop(stream);
    super::eventually("it is gone", || queued(0)).await;
}

#[tokio::test]
async fn requests_are_served_on_a_unix_socket() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tenure.sock");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "a killed server leaves its socket");
    let server =
        Server::start_in(dir, |config| config.listen.push(Listen::Unix(path.clone()))).await;
    let mut stream = UnixStream::connect(&path).await.unwrap();
    let request = format!(
        "GET /v1 HTTP/1.1\r\nhost: t\r\nconnection: close\r\nauthorization: Bearer {KEY}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let mode = std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap());
    assert_eq!(mode & 0o777, 0o666, "other users can connect, whatever the umask is");
    server.stop(Duration::ZERO).await;
    assert!(!path.exists(), "the server removes its socket");
}

#[tokio::test]
async fn operators_can_have_a_separate_address() {
    let server = Server::start(|config| {
        config.admin_listen = Some(Listen::Tcp("127.0.0.1:0".parse().unwrap()));
    })
    .await;
    let admin = format!("http://{}", server.service.addresses()[1]);
    server.post("/v1/locks/a/acquire", json!({})).await;
    let breaking = json!({"any": true, "reason": "r"});
    let refused = server.post("/v1/locks/a/break", breaking.clone()).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    assert_eq!(refused.body["needs"], "admin_listen");
    assert_eq!(server.get("/metrics").await.status, StatusCode::NOT_FOUND);

    let broken = server.client.post(format!("{admin}/v1/locks/a/break")).bearer_auth(KEY);
    assert_eq!(broken.json(&breaking).send().await.unwrap().status(), StatusCode::OK);
    let metrics = server.client.get(format!("{admin}/metrics")).send().await.unwrap();
    assert_eq!(metrics.status(), StatusCode::OK, "no key is needed there");
}

#[tokio::test]
async fn the_largest_content_length_is_rejected() {
    let server = Server::memory().await;
    let head =
        format!("POST /v1/acquire HTTP/1.1\r\nhost: t\r\ncontent-length: {}\r\n\r\n", u64::MAX);
    let response = exchange(&mut server.connect().await, head.as_bytes()).await;
    assert!(response.starts_with("HTTP/1.1 4"), "{response}");
}

#[tokio::test]
async fn not_modified_has_no_length() {
    let server = Server::memory().await;
    let create = server.request(reqwest::Method::PUT, "/v1/tables/t/rows/a").json(&7);
    let created = create.header("if-none-match", "*").send().await.unwrap();
    let tag = created.headers()["etag"].to_str().unwrap();
    let request = format!(
        "GET /v1/tables/t/rows/a HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {KEY}\r\nif-none-match: {tag}\r\n\r\n"
    );
    let mut stream = server.connect().await;
    stream.write_all(request.as_bytes()).await.unwrap();
    let head = super::read_until(&mut stream, |received| received.ends_with("\r\n\r\n")).await;
    assert!(head.starts_with("HTTP/1.1 304") && !head.contains("content-length"), "{head}");
}
