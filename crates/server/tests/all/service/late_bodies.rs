//! Request bodies that arrive after the request was rejected.

use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

use super::{STEP_TIMEOUT, exchange, read_response};
use crate::fixture::{KEY, Server, StoppedClock, config};

const WORKER: &str = "worker-key-0123456";
const SLOW: &str = "slow-key-01234567";
/// Delay between the headers and the body of a request.
const GAP: Duration = Duration::from_millis(20);

async fn server() -> Server {
    let key = |name, secret: &str, rest| {
        let sha256 = hex::encode(Sha256::digest(secret));
        format!("[[keys]]\nname = \"{name}\"\nsha256 = \"{sha256}\"\nroles = [\"lock\"]\n{rest}\n")
    };
    let file = key("worker", WORKER, "prefixes = [\"ci/\"]")
        + &key("slow", SLOW, "requests_per_second = 1");
    let dir = tempfile::tempdir().unwrap();
    let keys = config(&dir, &file).keys;
    Server::start_in(dir, |config| config.keys = keys).await
}

fn head(path: &str, key: &str, fields: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nhost: t\r\nauthorization: Bearer {key}\r\n\
         content-type: application/json\r\n{fields}\r\n\r\n"
    )
}

#[tokio::test]
async fn a_body_after_its_error_response_keeps_the_connection_open() {
    let server = server().await;
    let _clock = StoppedClock::new().await;
    let acquire = "/v1/locks/a/acquire";
    for (path, key, status) in [
        (acquire, "not-the-right-key", "401"),
        (acquire, WORKER, "403"),
        ("/v1/nothing", KEY, "404"),
        (acquire, SLOW, "429"),
    ] {
        for (length, body) in
            [("content-length: 2", "{}"), ("transfer-encoding: chunked", "2\r\n{}\r\n0\r\n\r\n")]
        {
            if key == SLOW {
                // Uses up the limit of one request per second.
                let mut stream = server.connect().await;
                stream.write_all(head(path, key, "content-length: 0").as_bytes()).await.unwrap();
                read_response(&mut stream).await;
            }
            let mut stream = server.connect().await;
            stream.set_nodelay(true).unwrap();
            stream.write_all(head(path, key, length).as_bytes()).await.unwrap();
            // Real time: the server shows no sign that it has read the head. If it is later, less is tested.
            tokio::task::spawn_blocking(|| std::thread::sleep(GAP)).await.unwrap();
            // If the connection is closed already, the response is missing, which is checked below.
            let _ = stream.write_all(body.as_bytes()).await;
            let refused = read_response(&mut stream).await;
            assert!(refused.starts_with(&format!("HTTP/1.1 {status} ")), "{status}: {refused}");
            assert!(!refused.contains("connection: close"), "{status}: {refused}");
            let _ = stream.write_all(head("/v1", KEY, "content-length: 0").as_bytes()).await;
            let next = read_response(&mut stream).await;
            assert!(next.starts_with("HTTP/1.1 405 "), "{status}, {length}: {next:?}");
        }
    }
}

#[tokio::test]
async fn a_discarded_body_closes_the_connection_with_notice() {
    let server = Server::memory().await;
    let time_until_response = async |fields| {
        let (mut stream, began) = (server.connect().await, Instant::now());
        let refused = exchange(&mut stream, head("/v1/nothing", KEY, fields).as_bytes()).await;
        assert!(refused.starts_with("HTTP/1.1 404 "), "{fields}: {refused}");
        assert!(refused.contains("connection: close"), "{fields}: {refused}");
        began.elapsed()
    };
    assert!(time_until_response("content-length: 2").await >= Duration::from_secs(1));
    let _clock = StoppedClock::new().await;
    for fields in ["content-length: 1000000", "expect: 100-continue\r\ncontent-length: 2"] {
        assert_eq!(time_until_response(fields).await, Duration::ZERO, "{fields}");
    }
}

#[tokio::test]
async fn a_client_that_sends_a_long_body_to_its_end_gets_the_response() {
    let server = Server::memory().await;
    let _clock = StoppedClock::new().await;
    // More than the buffers of both sockets hold.
    let body = vec![b' '; 24 * 1024 * 1024];
    let length = format!("content-length: {}", body.len());
    let chunk = format!("{:x}\r\n", body.len());
    for (key, fields, begin, status) in [
        (KEY, length.as_str(), "", "413"),
        (KEY, "transfer-encoding: chunked", chunk.as_str(), "413"),
        ("not-the-right-key", length.as_str(), "", "401"),
    ] {
        let mut stream = server.connect().await;
        stream.write_all((head("/v1/topics/t", key, fields) + begin).as_bytes()).await.unwrap();
        stream.write_all(&body).await.expect("the server reads on");
        let refused = read_response(&mut stream).await;
        assert!(refused.starts_with(&format!("HTTP/1.1 {status} ")), "{fields}: {refused}");
    }
}

#[tokio::test]
async fn a_body_without_end_is_not_read_for_ever() {
    let server = Server::memory().await;
    let mut stream = server.connect().await;
    let head = head("/v1/topics/t", KEY, "content-length: 1000000000000");
    stream.write_all(head.as_bytes()).await.unwrap();
    let sending = async { while stream.write_all(&[b' '; 4096]).await.is_ok() {} };
    timeout(STEP_TIMEOUT, sending).await.expect("the server closes the connection");
}
