//! Changes of rows on a ZeroMQ socket, read with another implementation of ZeroMQ.

use std::io::ErrorKind;
use std::time::Duration;

use reqwest::Method;
use tenure_server::{Exit, Service, ZmqConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use zeromq::{Socket, SocketRecv, SubSocket};

use super::STEP_TIMEOUT;
use crate::fixture::{Server, StoppedClock, config, soon};

type Members = [(&'static str, Option<&'static str>); 5];

/// A server that publishes all tables.
async fn publishing() -> Server {
    publishing_with(|_| {}).await
}

async fn publishing_with(change: impl FnOnce(&mut ZmqConfig)) -> Server {
    let mut zmq = ZmqConfig { bind: ([127, 0, 0, 1], 0).into(), tables: vec![], topics: true };
    change(&mut zmq);
    Server::start(|config| config.zmq = Some(zmq)).await
}

/// A subscriber that has got its first `sync`.
async fn subscribe(server: &Server, topics: &[&str]) -> SubSocket {
    let mut socket = SubSocket::new();
    for topic in topics {
        socket.subscribe(topic).await.unwrap();
    }
    let address = server.service.zmq_address().unwrap();
    socket.connect(&format!("tcp://{address}")).await.unwrap();
    assert_eq!(next(&mut socket).await, (topics[0].to_owned(), sync()));
    socket
}

async fn next(socket: &mut SubSocket) -> (String, Vec<u8>) {
    let message = timeout(STEP_TIMEOUT, socket.recv()).await.expect("it arrives").unwrap();
    assert_eq!(message.len(), 2);
    let topic = String::from_utf8(message.get(0).unwrap().to_vec()).unwrap();
    (topic, message.get(1).unwrap().to_vec())
}

/// A dictionary of short texts in MessagePack.
fn packed(members: Members) -> Vec<u8> {
    let text = |text: &str| [&[0xa0 | u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    let member = |(name, value): &(&str, Option<&str>)| {
        [text(name), value.map_or(vec![0xc0], text)].concat()
    };
    [vec![0x85], members.iter().flat_map(member).collect()].concat()
}

fn sync() -> Vec<u8> {
    let nothing = |name| (name, None);
    let action = ("action", Some("sync"));
    packed([nothing("table"), nothing("key"), action, nothing("value"), nothing("topic")])
}

fn row(action: &'static str, value: Option<&'static str>, topic: &'static str) -> Vec<u8> {
    packed([
        ("table", Some("lport")),
        ("key", Some("p1")),
        ("action", Some(action)),
        ("value", value),
        ("topic", Some(topic)),
    ])
}

/// Writes the row, or deletes it.
async fn write(server: &Server, row: &str, value: Option<&str>, topic: Option<&str>, is_new: bool) {
    let method = if value.is_some() { Method::PUT } else { Method::DELETE };
    let condition = if is_new { "if-none-match" } else { "if-match" };
    let mut request = server.request(method, &format!("/v1/tables/{row}")).header(condition, "*");
    if let Some(topic) = topic {
        request = request.header("tenure-topic", topic);
    }
    let request = request.header("content-type", "application/json");
    let response = request.body(value.unwrap_or_default().to_owned()).send().await.unwrap();
    assert!(response.status().is_success(), "{response:?}");
}

#[tokio::test]
async fn subscribers_get_changes_of_their_topics() {
    let server = publishing().await;
    let mut all = subscribe(&server, &["D"]).await;
    let mut tenant = subscribe(&server, &["t-1"]).await;
    const ROW: &str = "lport/rows/p1";
    write(&server, ROW, Some(r#"{"a": 1}"#), None, true).await;
    write(&server, ROW, Some("2"), None, false).await;
    write(&server, ROW, Some("3"), Some("t-1"), false).await;
    write(&server, ROW, None, None, false).await;
    for expected in [
        row("create", Some(r#"{"a": 1}"#), "D"),
        row("set", Some("2"), "D"),
        row("delete", None, "D"),
    ] {
        assert_eq!(next(&mut all).await, ("D".to_owned(), expected));
    }
    for expected in [row("create", Some("3"), "t-1"), row("delete", None, "t-1")] {
        assert_eq!(next(&mut tenant).await, ("t-1".to_owned(), expected));
    }
    let metrics = server.get("/metrics").await.body;
    assert!(metrics.as_str().unwrap().contains("tenure_subscribers{kind=\"zmq\"} 2"), "{metrics}");
}

#[tokio::test]
async fn tables_and_topics_follow_the_configuration() {
    let server = publishing_with(|zmq| {
        (zmq.tables, zmq.topics) = (vec!["lp*".to_owned()], false);
    })
    .await;
    let mut all = subscribe(&server, &["D"]).await;
    write(&server, "secrets/rows/p1", Some("1"), None, true).await;
    write(&server, "lport/rows/p1", Some("2"), Some("t-1"), true).await;
    assert_eq!(next(&mut all).await, ("D".to_owned(), row("create", Some("2"), "D")));
}

#[tokio::test]
async fn subscriber_that_stops_reading_does_not_delay_others() {
    let server = publishing().await;
    let mut quick = subscribe(&server, &["D"]).await;
    // It sends what a SUB socket sends, and then reads nothing.
    let mut stuck = TcpStream::connect(server.service.zmq_address().unwrap()).await.unwrap();
    let mut greeting = [0; 64];
    (greeting[0], greeting[9], greeting[10]) = (0xff, 0x7f, 3);
    greeting[12..16].copy_from_slice(b"NULL");
    stuck.write_all(&greeting).await.unwrap();
    stuck.write_all(b"\x04\x19\x05READY\x0bSocket-Type\0\0\0\x03SUB\0\x02\x01D").await.unwrap();
    // The greeting, the response to READY and the first bytes of `sync`.
    stuck.read_exact(&mut [0; 64 + 27 + 4]).await.unwrap();
    let long = format!("\"{}\"", "x".repeat(900_000));
    let slow = async || {
        let metrics = server.get("/metrics").await.body;
        let line = metrics.as_str().unwrap().lines().find(|line| line.contains("feed_slow_total "));
        line.unwrap().ends_with(" 1")
    };
    let mut written = 0;
    while !slow().await {
        write(&server, "lport/rows/p1", Some(&long), None, written == 0).await;
        written += 1;
        assert_eq!(next(&mut quick).await.0, "D");
        assert!(written < 100, "the system keeps {written} messages for it");
    }
}

#[tokio::test]
async fn other_clients_are_disconnected() {
    let server = publishing().await;
    let address = server.service.zmq_address().unwrap();
    let (_clock, began) = (StoppedClock::new().await, Instant::now());
    let mut browser = TcpStream::connect(address).await.unwrap();
    browser
        .write_all(format!("GET / HTTP/1.1\r\nx: {}\r\n", "x".repeat(64)).as_bytes())
        .await
        .unwrap();
    let mut received = Vec::new();
    let end = soon(browser.read_to_end(&mut received)).await.map_err(|error| error.kind());
    assert_eq!(began.elapsed(), Duration::ZERO, "it is not kept until a time limit");
    assert!(matches!(end, Ok(64) | Err(ErrorKind::ConnectionReset)), "{end:?}");
}

#[tokio::test]
async fn an_address_in_use_stops_the_start() {
    let server = publishing().await;
    let dir = tempfile::tempdir().unwrap();
    let taken = server.service.zmq_address().unwrap();
    let second = config(&dir, &format!("[zmq]\nbind = \"tcp://{taken}\""));
    let error = Service::start(second).await.err().expect("the address is taken");
    assert_eq!(error.exit(), Exit::Port);
    let expected =
        format!("cannot listen on tcp://{taken} (zmq.bind): another program listens there");
    assert!(error.to_string().starts_with(&expected), "{error}");
}
