//! The two ways into the server. Each gets a run of all tests of the routes, in a process of its own.

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use futures::{SinkExt, StreamExt, stream};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tower::Service as _;

use super::Api;

/// Selects `http` or `websocket`.
const TRANSPORT: &str = "TENURE_TEST_TRANSPORT";
const JSON: &str = "application/json";
/// These leave a response unread, which the buffers of a socket would hide.
const WITHOUT_BUFFERS: [&str; 3] =
    ["only_one_backup_runs", "a_slow_reader_is_disconnected", "a_slow_listener_is_told"];

#[test]
fn routes_work_over_http() {
    run_all("http", &[]);
}

#[test]
fn routes_work_over_a_websocket() {
    run_all("websocket", &["a_grant_is_not_cached"]);
}

fn run_all(transport: &str, left_out: &[&str]) {
    let mut tests = std::process::Command::new(std::env::current_exe().unwrap());
    tests.env(TRANSPORT, transport).arg("routes::");
    for name in left_out.iter().chain(&WITHOUT_BUFFERS).chain(&["routes::transports::"]) {
        tests.args(["--skip", name]);
    }
    let output = tests.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !printed.contains(" 0 passed"), "{printed}");
}

impl Api {
    /// Sends a request by the transport of this run. Dropping the future or the response disconnects.
    pub(super) async fn call(&self, request: Request<Body>) -> Response<Body> {
        let Ok(transport) = std::env::var(TRANSPORT) else {
            let Ok(response) = self.router.clone().call(request).await;
            return response;
        };
        let (mut head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let connect = async || TcpStream::connect(self.service.addresses()[0]).await.unwrap();
        if transport == "websocket"
            && let Some(message) = as_message(&head, &body)
            && let Some(socket) = open_websocket(connect().await, &head).await
        {
            return over_websocket(socket, message).await;
        }
        head.headers.entry(header::HOST).or_insert(HeaderValue::from_static("test"));
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(connect().await));
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        // hyper gives up a request whose body ends before its stated length.
        let body = match head.headers.get(header::CONTENT_LENGTH) {
            Some(length) if *length != body.len().to_string() => Body::from_stream(
                stream::iter([Ok::<_, Infallible>(body)]).chain(stream::pending()),
            ),
            _ => Body::from(body),
        };
        let response = sender.send_request(Request::from_parts(head, body)).await;
        response.unwrap().map(Body::new)
    }
}

/// `None` for what a WebSocket cannot carry: a body that is not just JSON, a repeated header, HEAD, a backup. There `null`
/// stands for no body, unless it is the value of a row or a message.
fn as_message(head: &Parts, body: &[u8]) -> Option<String> {
    let is_json = head.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == JSON);
    let takes_null = head.uri.path().contains("/rows/") || head.uri.path().contains("/topics/");
    let is_carried = head.headers.len() == head.headers.keys_len()
        && if body.is_empty() { !head.headers.contains_key(header::CONTENT_TYPE) } else { is_json }
        && body.trim_ascii() == body
        && (body != b"null" || takes_null)
        && head.method != Method::HEAD
        && head.uri.path() != "/v1/cluster/backup";
    let mut headers = Map::new();
    for (name, value) in head.headers.iter().filter(|_| is_carried) {
        if name != header::AUTHORIZATION && name != header::CONTENT_TYPE {
            headers.insert(name.to_string(), value.to_str().ok()?.into());
        }
    }
    let (method, path) = (head.method.as_str(), head.uri.to_string());
    let mut request =
        json!({"id": 1, "method": method, "path": path, "headers": headers}).to_string();
    if !body.is_empty() {
        let body: &RawValue = serde_json::from_slice(body).ok()?;
        request.insert_str(1, &format!("\"body\":{body},"));
    }
    is_carried.then(|| format!("[{request}]"))
}

/// `None` if the server rejects the key, or drains.
async fn open_websocket(stream: TcpStream, head: &Parts) -> Option<WebSocketStream<TcpStream>> {
    let mut handshake = "ws://test/v1/websocket".into_client_request().unwrap();
    let key = head.headers.get(header::AUTHORIZATION)?;
    handshake.headers_mut().insert(header::AUTHORIZATION, key.clone());
    Some(tokio_tungstenite::client_async(handshake, stream).await.ok()?.0)
}

/// A response, or a later part of it.
#[derive(Deserialize)]
struct Part {
    status: Option<u16>,
    #[serde(default)]
    headers: Map<String, Value>,
    #[serde(default, deserialize_with = "any_json")]
    body: Option<Box<RawValue>>,
    text: Option<String>,
    data: Option<String>,
    #[serde(default)]
    open: bool,
    #[serde(default)]
    end: bool,
}

fn any_json<'a, D: serde::Deserializer<'a>>(field: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

async fn over_websocket(mut socket: WebSocketStream<TcpStream>, message: String) -> Response<Body> {
    socket.send(Message::text(message)).await.unwrap();
    let mut parts = socket.flat_map(|message| match message {
        Ok(Message::Text(text)) => stream::iter(serde_json::from_str::<Vec<Part>>(&text).unwrap()),
        _ => stream::iter(Vec::new()),
    });
    let first = parts.next().await.expect("there is a response");
    let status = first.status.expect("it begins with a status");
    let mut response = Response::builder().status(status);
    for (name, value) in &first.headers {
        response = response.header(name, value.as_str().unwrap());
    }
    // The fields of the message tell what this header does.
    let (kind, body) = match (first.body, first.open) {
        (Some(body), _) if status >= 400 => ("application/problem+json", body.to_string().into()),
        (Some(body), _) => (JSON, body.to_string().into()),
        (None, false) => ("text/plain; charset=utf-8", first.text.unwrap_or_default().into()),
        (None, true) => {
            let parts = parts.take_while(|part| std::future::ready(!part.end));
            let data = parts.filter_map(|part| std::future::ready(part.data));
            let data = data.map(|data| Ok::<_, Infallible>(Bytes::from(data)));
            ("text/event-stream", Body::from_stream(data))
        }
    };
    response.header(header::CONTENT_TYPE, kind).body(body).unwrap()
}
