//! New work at a limit does not keep a holder from renewing, or an operator from acting.

use futures::future::join_all;
use reqwest::{Client, Method, StatusCode};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::websocket::Socket;
use super::{child, eventually, read_until};
use crate::fixture::{Answer, KEY, Server, StoppedClock, answer, soon};

/// Sends a request on a new connection.
async fn send(server: &Server, key: &str, method: Method, path: &str, body: Value) -> Answer {
    let client = Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let request = client.request(method, format!("{}{path}", server.url)).bearer_auth(key);
    answer(if body.is_null() { request } else { request.json(&body) }).await
}

async fn create_key(server: &Server, key: Value) -> String {
    server.post("/v1/keys", key).await.body["key"].as_str().unwrap().to_owned()
}

/// The body that renews or releases the lock `a`.
async fn hold(server: &Server) -> Value {
    json!({"lease": server.post("/v1/locks/a/acquire", json!({"ttl": 600})).await.body["lease"]})
}

/// Opens streams until one is refused.
async fn leak_streams(server: &Server, key: &str, path: &str, more: &str) -> Vec<TcpStream> {
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {key}\r\naccept: text/event-stream\r\n{more}\r\n"
    );
    let mut streams = Vec::new();
    while streams.len() < 200 {
        let mut stream = server.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        if !read_until(&mut stream, |head| head.contains("\r\n")).await.starts_with("HTTP/1.1 200")
        {
            break;
        }
        streams.push(stream);
    }
    streams
}

async fn assert_holder_and_operator_are_served(server: &Server, lease: Value) {
    let renewed = send(server, KEY, Method::POST, "/v1/locks/a/renew", lease).await;
    assert_eq!(renewed.status, StatusCode::OK);
    for path in ["/healthz", "/readyz", "/v1", "/v1/keys", "/v1/jobs", "/v1/locks/a"] {
        assert_eq!(
            send(server, KEY, Method::GET, path, Value::Null).await.status,
            StatusCode::OK,
            "{path}"
        );
    }
    let metrics = send(server, KEY, Method::GET, "/metrics", Value::Null).await.body;
    assert!(metrics.as_str().unwrap().contains("tenure_limit_max{limit=\"connections\"} 64"));
}

#[tokio::test]
async fn leaked_streams_of_the_only_key_leave_the_reserve() {
    let server = Server::start(|config| config.connections.total_max = 64).await;
    let lease = hold(&server).await;
    let streams = leak_streams(&server, KEY, "/v1/messages?topic=t", "").await;
    assert_holder_and_operator_are_served(&server, lease).await;
    assert_eq!(streams.len(), 60);
}

#[tokio::test]
async fn leaked_streams_of_one_key_leave_room_for_another() {
    let server = Server::start(|config| config.connections.total_max = 64).await;
    let lease = hold(&server).await;
    let reader = create_key(&server, json!({"name": "reader", "roles": ["read"]})).await;
    let _streams = leak_streams(&server, &reader, "/v1/changes", "").await;
    assert_holder_and_operator_are_served(&server, lease).await;
    let acquired = send(&server, KEY, Method::POST, "/v1/locks/b/acquire", json!({})).await;
    assert_eq!(acquired.status, StatusCode::OK);
    let removed = send(&server, KEY, Method::DELETE, "/v1/keys/reader", Value::Null).await;
    assert!(removed.status.is_success(), "{removed:?}");
}

#[tokio::test]
async fn without_shares_one_of_several_keys_gets_all() {
    let server = Server::start(|config| {
        config.connections.total_max = 64;
        (config.settings.shares, config.settings.sessions_max) = (false, 16);
    })
    .await;
    create_key(&server, json!({"name": "other", "roles": ["read"]})).await;
    for _ in 0..16 {
        assert_eq!(
            server.post("/v1/sessions", json!({"ttl": 600})).await.status,
            StatusCode::CREATED
        );
    }
    assert_eq!(leak_streams(&server, KEY, "/v1/changes", "").await.len(), 60);
}

#[tokio::test]
async fn waits_of_sessions_have_a_limit_of_their_own() {
    let server = Server::start(|config| {
        (config.connections.per_address_max, config.connections.loopback_too) = (8, true);
        config.connections.session_waits_max = 50;
    })
    .await;
    let opened = server.post("/v1/sessions", json!({"ttl": 600})).await.body;
    let path = format!("/v1/sessions/{}", opened["id"].as_str().unwrap());
    let header = format!("tenure-session: {}\r\n", opened["session"].as_str().unwrap());
    let streams = leak_streams(&server, KEY, &format!("{path}/events"), &header).await;
    assert_eq!(streams.len(), 50);
    let refused = server.post(&format!("{path}/wait"), json!({})).await.body;
    assert_eq!((&refused["limit"], &refused["max"]), (&json!("session_waits"), &json!(50)));
    assert_eq!(leak_streams(&server, KEY, "/v1/changes", "").await.len(), 8);
}

#[tokio::test]
async fn key_above_its_rate_keeps_and_ends_its_grants() {
    let server = Server::start(|config| config.settings.doubledutch.enabled = true).await;
    let key =
        create_key(&server, json!({"name": "k", "roles": ["lock"], "requests_per_second": 3}))
            .await;
    let _clock = StoppedClock::new().await;
    let post = async |path: &str, body| send(&server, &key, Method::POST, path, body).await;
    let get = async |path: &str| send(&server, &key, Method::GET, path, Value::Null).await;
    let opened = post("/v1/sessions", json!({"ttl": 600})).await.body;
    let lease =
        json!({"lease": post("/v1/locks/a/acquire", json!({"ttl": 600})).await.body["lease"]});
    let token = get("/getlock?lockname=d&lifetime=600").await.body["sessiontoken"].take();
    assert_eq!(post("/v1/locks/b/acquire", json!({})).await.body["limit"], "requests_per_second");

    assert_eq!(get("/v1").await.status, StatusCode::OK, "`tenure renew` begins with it");
    let session = |verb| format!("/v1/sessions/{}/{verb}", opened["id"].as_str().unwrap());
    let handle = json!({"session": opened["session"]});
    for (path, body) in [
        (session("keepalive"), handle.clone()),
        (session("compare"), handle.clone()),
        ("/v1/renew".to_owned(), lease.clone()),
        ("/v1/locks/a/release".to_owned(), lease),
        (session("end"), handle),
    ] {
        assert_eq!(post(&path, body).await.status, StatusCode::OK, "{path}");
    }
    let path = format!("/releaselock?lockname=d&token={}", token.as_str().unwrap());
    let released = send(&server, &key, Method::DELETE, &path, Value::Null).await;
    assert_eq!(released.status, StatusCode::OK);
}

#[tokio::test]
async fn websocket_full_of_waiters_takes_a_renewal() {
    let server = Server::memory().await;
    let lease = hold(&server).await;
    let mut socket = Socket::open(&server).await;
    let wait = |id| json!({"id": id, "method": "POST", "path": "/v1/locks/a/acquire", "body": {"wait": 600, "hold": 600}});
    socket.send((0..16_384).map(wait).collect()).await;
    let metrics = &server.service.app().metrics;
    eventually("all wait", || async { metrics.delayed_responses() == 16_384 }).await;
    let renew = json!({"id": 20_001, "method": "POST", "path": "/v1/renew", "body": lease});
    socket.send(json!([wait(20_000), renew])).await;
    assert_eq!(socket.answer(20_000).await["body"]["limit"], "requests_per_connection");
    assert_eq!(socket.answer(20_001).await["status"], 200);
}

#[tokio::test]
async fn http2_connection_full_of_streams_takes_a_renewal() {
    let server = Server::memory().await;
    let lease = hold(&server).await;
    let client = Client::builder().no_proxy().http2_prior_knowledge().build().unwrap();
    let renew =
        || answer(client.post(format!("{}/v1/renew", server.url)).bearer_auth(KEY).json(&lease));
    renew().await;
    let listen =
        |_| client.get(format!("{}/v1/messages?topic=t", server.url)).bearer_auth(KEY).send();
    let streams = soon(join_all((0..4_400).map(listen))).await;
    assert_eq!(streams.iter().flatten().filter(|it| it.status().is_success()).count(), 4_096);
    assert_eq!(soon(renew()).await.status, StatusCode::OK);
}

#[tokio::test]
async fn reached_limit_is_logged_with_its_setting() {
    let server = child::spawn("[limits]\nsessions = 2\n", None).await;
    for _ in 0..3 {
        server.post("/v1/sessions", json!({"ttl": 600})).await;
    }
    server.end_at_once().await;
    let (_, stderr) = server.ended().await;
    assert!(stderr.contains(r#""event":"limit_reached","limit":"sessions","max":2"#), "{stderr}");
}
