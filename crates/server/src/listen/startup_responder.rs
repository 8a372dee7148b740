//! Responds to clients while the server starts: a long log takes a while to read, and a node may wait for the others
//! for hours. Health checks succeed meanwhile, so that a supervisor does not kill the process.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::future::{join_all, pending};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tenure_core::Unready;
use tenure_log::Fault;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::monitored_stream::ByteStream;
use super::responder::closing_error;
use super::{ACCEPT_RETRY_DELAY, IncomingStream, Listener, Purpose, http_builder, redis};
use crate::error::Error;
use crate::metrics::scrape;
use crate::tls::Tls;

/// Requests wait this long for the start before they get a response.
const RESPONSE_DELAY: Duration = Duration::from_secs(2);
/// Connections at once; the oldest one is closed for a new one.
const CONNECTIONS_MAX: usize = 256;
/// Time limit for a connection's request and response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_COMMAND_BYTES_MAX: usize = 4096;

/// Waits for the start. If it takes long, responds to requests meanwhile.
pub(crate) async fn respond_while_starting<T>(
    listeners: &[Listener],
    tls: Option<&Arc<Tls>>,
    faults: &watch::Receiver<Option<Fault>>,
    starting: impl Future<Output = T>,
) -> T {
    let mut starting = pin!(starting);
    if let Ok(started) = timeout(RESPONSE_DELAY, &mut starting).await {
        return started;
    }
    let responding = async {
        join_all(listeners.iter().map(|listener| accept_connections(listener, tls, faults))).await;
        pending().await
    };
    tokio::select! {
        biased;
        started = starting => started,
        never = responding => never,
    }
}

async fn accept_connections(
    listener: &Listener,
    tls: Option<&Arc<Tls>>,
    faults: &watch::Receiver<Option<Fault>>,
) {
    let mut connections: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        match listener.accept().await {
            Ok(stream) => {
                connections.retain(|task| !task.is_finished());
                // Requests are answered at once. So the oldest connection has sent none and must not block others.
                if connections.len() == CONNECTIONS_MAX
                    && let Some(oldest) = connections.pop_front()
                {
                    oldest.abort();
                }
                let serving = serve_incoming(
                    stream,
                    listener.purpose(),
                    tls.cloned(),
                    faults.borrow().clone(),
                );
                // On a timeout, no response is lost.
                let served = async { drop(timeout(CONNECTION_TIMEOUT, serving).await) };
                connections.push_back(tokio::spawn(served).abort_handle());
            }
            Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

async fn serve_incoming(
    stream: IncomingStream,
    purpose: Purpose,
    tls: Option<Arc<Tls>>,
    fault: Option<Fault>,
) {
    let stream: ByteStream = match (stream, tls) {
        (IncomingStream::Unix(stream), _) => Box::new(stream),
        (IncomingStream::Tcp(stream, _), None) => Box::new(stream),
        (IncomingStream::Tcp(stream, _), Some(tls)) => match tls.acceptor().accept(stream).await {
            Ok(stream) => Box::new(stream),
            Err(_) => return,
        },
    };
    match purpose {
        // An error is a lost connection.
        Purpose::Redis => drop(refuse_redis_client(stream).await),
        Purpose::Public | Purpose::Admin => serve_http(stream, fault).await,
    }
}

/// The first command is read, because a socket that closes with unread bytes resets the connection.
async fn refuse_redis_client(mut stream: ByteStream) -> std::io::Result<()> {
    stream.read_buf(&mut Vec::with_capacity(FIRST_COMMAND_BYTES_MAX)).await?;
    stream
        .write_all(&redis::refusal("the server starts and is not ready yet; try again in a moment"))
        .await?;
    stream.shutdown().await
}

async fn serve_http(stream: ByteStream, fault: Option<Fault>) {
    let requested = Notify::new();
    let answer = |request: Request<Incoming>| {
        requested.notify_one();
        std::future::ready(Ok::<_, Infallible>(starting_response(
            request.uri().path(),
            fault.as_ref(),
        )))
    };
    let builder = http_builder();
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service_fn(answer)));
    tokio::select! {
        biased;
        // An error is a lost connection or an invalid request.
        _ = connection.as_mut() => return,
        () = requested.notified() => {}
    }
    // The connection closes after its first response: the next request must reach the started server.
    connection.as_mut().graceful_shutdown();
    let _ = connection.await;
}

fn starting_response(path: &str, fault: Option<&Fault>) -> Response<Body> {
    if path == scrape::PATH {
        return scrape::while_starting();
    }
    let mut error = Error::unavailable(Unready::Starting);
    if let Some(fault) = fault {
        error.detail = Some(format!("this node has started, and waits for the others ({fault})"));
    }
    let mut response = closing_error(&error);
    if path == "/healthz" {
        *response.status_mut() = http::StatusCode::OK;
        *response.body_mut() = Body::from("ok\n");
        response.headers_mut().remove(http::header::CONTENT_TYPE);
        response.headers_mut().remove(http::header::RETRY_AFTER);
    }
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    /// `GET http://…/`, encoded with HPACK's static table.
    const REQUEST: [u8; 12] = [0, 0, 3, 1, 5, 0, 0, 0, 1, 0x82, 0x86, 0x84];
    const GO_AWAY: u8 = 7;

    // Clients keep HTTP/2 connections, and would get 503 from this one after the start.
    #[tokio::test]
    async fn an_http_2_connection_is_closed_after_its_response() {
        let (mut stream, server) = duplex(1 << 16);
        tokio::spawn(serve_http(Box::new(server), None));
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        stream.write_all(&[&SETTINGS[..], &REQUEST].concat()).await.unwrap();
        let closed = async {
            loop {
                let mut head = [0; 9];
                stream.read_exact(&mut head).await.unwrap();
                let bytes = u32::from_be_bytes([0, head[0], head[1], head[2]]);
                stream.read_exact(&mut vec![0; bytes as usize]).await.unwrap();
                if head[3] == GO_AWAY {
                    return;
                }
            }
        };
        timeout(CONNECTION_TIMEOUT, closed).await.expect("the connection closes");
    }
}
