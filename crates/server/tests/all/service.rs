//! The server on real sockets: connections, TLS, keys, metrics, signals and the drain.

mod certificates;
mod child;
mod connections;
mod drain;
mod hostile;
mod keys;
mod late_bodies;
mod logs;
mod metrics;
mod outage;
mod overload;
mod websocket;
mod zmq;

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::fixture::{STEP_TIMEOUT, soon};

/// Sends bytes, and reads one response.
async fn exchange(stream: &mut TcpStream, bytes: &[u8]) -> String {
    // The server may close the connection before it has read everything. Its response is what is tested.
    let _ = stream.write_all(bytes).await;
    read_response(stream).await
}

/// Reads one response with its body. It is incomplete if the connection ends early.
async fn read_response(stream: &mut TcpStream) -> String {
    read_until(stream, |received| {
        let Some((head, body)) = received.split_once("\r\n\r\n") else { return false };
        let bytes = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        bytes.is_some_and(|bytes| body.len() >= bytes.parse().unwrap())
    })
    .await
}

/// Reads until the server closes the connection.
async fn read_until_closed(stream: &mut TcpStream) -> String {
    read_until(stream, |_| false).await
}

async fn read_until(stream: &mut TcpStream, is_complete: impl Fn(&str) -> bool) -> String {
    let mut received = Vec::new();
    while !is_complete(&String::from_utf8_lossy(&received)) {
        if matches!(soon(stream.read_buf(&mut received)).await, Ok(0) | Err(_)) {
            break;
        }
    }
    String::from_utf8_lossy(&received).into_owned()
}

/// Waits until the condition is true.
pub(crate) async fn eventually<F: Future<Output = bool>>(what: &str, is_so: impl Fn() -> F) {
    let polling = async {
        while !is_so().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(timeout(STEP_TIMEOUT, polling).await.is_ok(), "never: {what}");
}
