//! Many requests on one WebSocket.

use std::time::Duration;

use futures::{SinkExt, StreamExt};
use http::header::{AUTHORIZATION, ORIGIN};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{STEP_TIMEOUT, eventually, exchange};
use crate::fixture::{KEY, Server, soon};

pub(super) struct Socket {
    socket: WebSocketStream<TcpStream>,
    /// Responses that have been received and not been asked for.
    received: Vec<Value>,
}

impl Socket {
    pub(super) async fn open(server: &Server) -> Self {
        Self::try_open(server, KEY, None).await.unwrap()
    }

    pub(super) async fn try_open(
        server: &Server,
        key: &str,
        origin: Option<&str>,
    ) -> Result<Self, StatusCode> {
        let url = format!("ws://{}/v1/websocket", server.address);
        let mut request = url.into_client_request().unwrap();
        let bearer = HeaderValue::try_from(format!("Bearer {key}")).unwrap();
        request.headers_mut().insert(AUTHORIZATION, bearer);
        if let Some(origin) = origin {
            request.headers_mut().insert(ORIGIN, HeaderValue::try_from(origin).unwrap());
        }
        match tokio_tungstenite::client_async(request, server.connect().await).await {
            Ok((socket, _)) => Ok(Socket { socket, received: Vec::new() }),
            Err(Error::Http(response)) => Err(response.status()),
            Err(error) => panic!("{error}"),
        }
    }

    pub(super) async fn send(&mut self, requests: Value) {
        self.socket.send(Message::text(requests.to_string())).await.unwrap();
    }

    /// The next response that is `wanted`.
    pub(super) async fn receive(&mut self, wanted: impl Fn(&Value) -> bool) -> Value {
        loop {
            if let Some(place) = self.received.iter().position(&wanted) {
                return self.received.remove(place);
            }
            let message = timeout(STEP_TIMEOUT, self.socket.next()).await.expect("a message");
            let Some(Ok(Message::Text(text))) = message else { panic!("{message:?}") };
            let responses: Vec<Value> = serde_json::from_str(&text).unwrap();
            self.received.extend(responses);
        }
    }

    pub(super) async fn answer(&mut self, id: u64) -> Value {
        self.receive(|response| response["id"] == id).await
    }

    /// Why the server has closed the connection.
    pub(super) async fn close_reason(&mut self) -> String {
        self.close_frame().await.reason.to_string()
    }

    async fn close_frame(&mut self) -> CloseFrame {
        loop {
            match timeout(STEP_TIMEOUT, self.socket.next()).await.expect("it closes") {
                Some(Ok(Message::Close(Some(frame)))) => return frame,
                Some(Ok(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    }
}

pub(super) fn acquire(id: u64, lock: &str, body: Value) -> Value {
    json!({"id": id, "method": "POST", "path": format!("/v1/locks/{lock}/acquire"), "body": body})
}

#[tokio::test]
async fn responses_come_when_they_are_ready_and_a_cancelled_wait_leaves_the_queue() {
    let server = Server::memory().await;
    let mut socket = Socket::open(&server).await;
    socket.send(json!([acquire(1, "a", json!({"ttl": 60}))])).await;
    let lease = socket.answer(1).await["body"]["lease"].clone();
    let wait = json!({"wait": 60, "hold": 60});
    let (second, third) = (acquire(2, "a", wait.clone()), acquire(3, "a", wait));
    socket.send(json!([second, third, {"id": 4, "path": "/v1/tables/t/rows/x"}])).await;
    let missing = socket.answer(4).await;
    assert_eq!((&missing["status"], &missing["body"]["code"]), (&json!(404), &json!("not_found")));
    let queue =
        async || server.get("/v1/locks/a").await.body["queue"].as_array().map_or(0, Vec::len);
    eventually("both wait", || async { queue().await == 2 }).await;
    socket.send(json!([{"id": 2, "cancel": true}])).await;
    eventually("one has left", || async { queue().await == 1 }).await;
    let release =
        json!({"id": 5, "method": "POST", "path": "/v1/release", "body": {"lease": lease}});
    socket.send(json!([release])).await;
    assert_eq!(socket.answer(3).await["body"]["acquired"], true);
    assert_eq!(socket.answer(5).await["status"], 200);
}

#[tokio::test]
async fn a_stream_comes_in_parts_between_other_responses() {
    let server = Server::memory().await;
    let mut socket = Socket::open(&server).await;
    let headers = json!({"accept": "text/event-stream"});
    socket.send(json!([{"id": 1, "path": "/v1/changes?kind=lock", "headers": headers}])).await;
    assert_eq!(socket.answer(1).await["open"], true);
    socket.send(json!([acquire(2, "a", json!({}))])).await;
    assert_eq!(socket.answer(2).await["status"], 200);
    let has_change = |response: &Value| {
        response["id"] == 1
            && response["data"].as_str().is_some_and(|data| data.contains("granted"))
    };
    socket.receive(has_change).await;
}

#[tokio::test]
async fn a_request_is_answered_while_a_stream_has_more_than_the_client_reads() {
    // Together they are several times as large as the buffers of a connection.
    const ROWS: u64 = 100;
    let server = Server::memory().await;
    let mut socket = Socket::open(&server).await;
    let value = "x".repeat(300_000);
    for id in 1..=ROWS {
        let (path, headers) =
            (format!("/v1/tables/t/rows/key-{id}"), json!({"if-none-match": "*"}));
        let row =
            json!({"id": id, "method": "PUT", "path": path, "headers": headers, "body": value});
        socket.send(json!([row])).await;
        assert_eq!(socket.answer(id).await["status"], 201);
    }
    let (stream, request, headers) = (ROWS + 1, ROWS + 2, json!({"accept": "text/event-stream"}));
    let path = "/v1/changes?kind=row&after=0";
    socket.send(json!([{"id": stream, "path": path, "headers": headers}])).await;
    assert_eq!(socket.answer(stream).await["open"], true);
    socket.send(json!([acquire(request, "a", json!({}))])).await;
    assert_eq!(socket.answer(request).await["status"], 200);
    let last = format!("key-{ROWS}");
    let has_last = |part: &Value| part["data"].as_str().is_some_and(|data| data.contains(&last));
    assert!(!socket.received.iter().any(has_last), "the response waited for the whole stream");
    socket.receive(has_last).await;
}

#[tokio::test]
async fn the_header_fields_of_a_row_arrive_with_all_characters() {
    let server = Server::memory().await;
    let mut socket = Socket::open(&server).await;
    let headers = json!({"if-none-match": "*", "tenure-topic": "größe"});
    let row = json!({"id": 1, "method": "PUT", "path": "/v1/tables/t/rows/a", "headers": headers, "body": 7});
    socket.send(json!([row, {"id": 2, "method": "PUT", "path": "/v1/tables/t"}])).await;
    let written = socket.answer(1).await;
    assert!(written["status"].as_u64().is_some_and(|status| status < 300), "{written}");
    socket.send(json!([{"id": 3, "path": "/v1/tables/t/rows/a"}])).await;
    let row = socket.answer(3).await;
    assert_eq!((&row["headers"]["tenure-topic"], &row["body"]), (&json!("größe"), &json!(7)));
    assert_eq!(row["headers"]["etag"], written["headers"]["etag"]);
}

#[tokio::test]
async fn a_wrong_key_and_a_wrong_message_are_rejected() {
    let server = Server::memory().await;
    let refused = async |key, origin| Socket::try_open(&server, key, origin).await.err();
    assert_eq!(refused("another-key-for-tests", None).await, Some(StatusCode::UNAUTHORIZED));
    assert_eq!(refused(KEY, Some("https://example.org")).await, None, "no page can send a key");
    let plain = server.get("/v1/websocket").await;
    assert_eq!((plain.status, &plain.body["field"]), (StatusCode::BAD_REQUEST, &json!("upgrade")));
    let mut socket = Socket::open(&server).await;
    socket.send(json!({"id": 1, "path": "/v1"})).await;
    let why = socket.close_reason().await;
    assert!(why.starts_with("a message must be a JSON list of requests"), "{why}");
}

#[tokio::test]
async fn a_stopping_server_says_which_requests_it_has_executed() {
    let server = Server::memory().await;
    let mut socket = Socket::open(&server).await;
    socket.send(json!([{"id": 7, "path": "/v1"}, {"id": 8, "path": "/v1"}])).await;
    socket.answer(8).await;
    let stopping = tokio::spawn(server.stop(Duration::ZERO));
    let closing = socket.receive(|response| response["closing"] == true).await;
    assert_eq!(closing["last"], 8);
    assert_eq!(socket.close_reason().await, "the server closes this connection");
    stopping.await.unwrap();
}

#[tokio::test]
async fn null_is_the_value_of_a_row_or_message_and_absent_elsewhere() {
    let server = Server::memory().await;
    let mut socket = Socket::open(&server).await;
    let (path, headers) = ("/v1/tables/t/rows/a", json!({"if-none-match": "*"}));
    let row = json!({"id": 1, "method": "PUT", "path": path, "headers": headers, "body": null});
    let message = json!({"id": 2, "method": "POST", "path": "/v1/topics/t", "body": null});
    socket.send(json!([row, message, acquire(3, "a", Value::Null)])).await;
    for id in 1..=3 {
        let answer = socket.answer(id).await;
        assert!(answer["status"].as_u64().unwrap() < 300, "{answer}");
    }
    socket
        .send(json!([{"id": 4, "path": path, "headers": null, "method": null, "cancel": null}]))
        .await;
    assert_eq!(socket.answer(4).await.get("body"), Some(&Value::Null));
}

#[tokio::test]
async fn a_request_that_cannot_be_served_fails_alone() {
    let server = Server::disk().await;
    let mut socket = Socket::open(&server).await;
    let many: Value = (0..40_000).map(|field| (format!("x-{field}"), "")).collect();
    let wrong = [
        (json!({"path": "/v1", "pth": 1}), 400),
        (json!({"path": 7}), 400),
        (json!({"path": "/v1", "headers": [1]}), 400),
        (json!({"path": "/v1", "headers": many}), 431),
        (json!({"path": "/v1", "headers": {"x": "x".repeat(70_000)}}), 431),
        (json!({"path": "/v1/cluster/backup"}), 501),
    ];
    for (mut request, status) in wrong {
        request["id"] = json!(1);
        socket.send(json!([request, {"id": 2, "path": "/v1"}])).await;
        assert_eq!(socket.answer(1).await["status"], status);
        assert_eq!(socket.answer(2).await["status"], 200);
    }
}

#[tokio::test]
async fn the_close_frame_says_why() {
    let server = Server::memory().await;
    let too_many: Value = (0..=16_384).map(|id| json!({"id": id, "path": "/v1"})).collect();
    let frame = |kind| Message::Frame(Frame::message(vec![0xff], OpCode::Data(kind), true));
    let goodbye = CloseFrame { code: CloseCode::Normal, reason: "".into() };
    for (message, code) in [
        (Message::Close(Some(goodbye)), CloseCode::Normal),
        (Message::text(too_many.to_string()), CloseCode::Invalid),
        (frame(Data::Text), CloseCode::Invalid),
        (frame(Data::Continue), CloseCode::Protocol),
    ] {
        let mut socket = Socket::open(&server).await;
        socket.socket.send(message).await.unwrap();
        assert_eq!(socket.close_frame().await.code, code);
    }
}

#[tokio::test]
async fn a_ping_does_not_begin_the_time_limit_of_a_head() {
    let limit = Duration::from_secs(3);
    let server = Server::start(|config| config.connections.header_timeout = limit).await;
    let mut socket = Socket::open(&server).await;
    socket.socket.send(Message::Ping(Default::default())).await.unwrap();
    assert!(soon(socket.socket.next()).await.unwrap().unwrap().is_pong());
    // A later connection that stays silent shows that the limit has passed.
    super::read_until_closed(&mut server.connect().await).await;
    socket.send(json!([{"id": 1, "path": "/v1"}])).await;
    assert_eq!(socket.answer(1).await["status"], 200);
}

#[tokio::test]
async fn an_incomplete_handshake_is_rejected() {
    let server = Server::memory().await;
    let valid = format!(
        "GET /v1/websocket HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {KEY}\r\nconnection: upgrade\r\n\
         upgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    );
    for (right, wrong) in [("connection: upgrade\r\n", ""), ("AAAAAAAAAAAAAAAAAAAAAA==", "x")] {
        let request = valid.replace(right, wrong);
        let mut stream = server.connect().await;
        let response = exchange(&mut stream, request.as_bytes()).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    }
}
