//! Serves the requests of a program on one WebSocket.
//!
//! Each message is a JSON list of requests, or of responses, so one system call carries many of them. The client numbers
//! its requests, and gets the responses with these numbers in any order. The handlers are those of HTTP.

mod messages;

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use axum::body::{Body, HttpBody};
use futures::future::{AbortHandle, Abortable, Aborted, BoxFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, SinkExt, StreamExt};
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};

use super::connection_tracker::InProgress;
use super::limits::{CLOSE_TIMEOUT, WEBSOCKET_REQUESTS_MAX};
use super::responder::Responder;
use crate::error::Error;
use crate::routes::Upgrade;
use messages::{Responses, read_requests};

/// The longest message: several of the longest bodies.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of responses that are collected for one message.
const RESPONSES_BYTES_MAX: usize = 256 * 1024;
/// What is read with one system call. Every connection has this memory.
const READ_BYTES: usize = 8 * 1024;

/// Serves a connection after its handshake, until the client disconnects or the connection has to close.
pub(super) async fn serve(upgrade: Upgrade, responder: &Responder) {
    let Ok(stream) = upgrade.connection.await else { return };
    let state = responder.state();
    state.upgraded();
    let mut serving = pin!(serve_requests(TokioIo::new(stream), responder, upgrade.authorization));
    tokio::select! {
        biased;
        () = serving.as_mut() => return,
        () = state.closing_begun() => {}
    }
    if state.may_finish() {
        // The rest is a client that does not read, or a stream without an end.
        let _ = timeout(CLOSE_TIMEOUT, serving).await;
    }
}

async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    responder: &Responder,
    authorization: Option<HeaderValue>,
) {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX));
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
    let mut requests = Requests {
        responder,
        authorization,
        in_progress: FuturesUnordered::new(),
        abort_handles: HashMap::new(),
        last: None,
    };
    loop {
        let closing = poll_fn(|_| match responder.state().is_closing() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        });
        // In random order: a stream that always has more must not keep requests, such as keep-alives, from being read.
        tokio::select! {
            Some(progress) = requests.in_progress.next() => {
                let responses = requests.collect(progress);
                if socket.send(Message::text(responses)).await.is_err() {
                    return;
                }
            }
            () = closing => break,
            // Requests beyond the limit are refused, and those responses need memory until they are sent.
            received = socket.next(), if requests.in_progress.len() < 2 * WEBSOCKET_REQUESTS_MAX => match received {
                Some(Ok(Message::Text(text))) => {
                    if let Err(why) = requests.begin(text.into()) {
                        return close(&mut socket, CloseCode::Invalid, &why).await;
                    }
                }
                Some(Ok(Message::Binary(_))) => {
                    return close(&mut socket, CloseCode::Unsupported, "messages must be text, not binary").await;
                }
                // The library has prepared the response, which leaves with the next message or now.
                Some(Ok(Message::Ping(_))) if socket.flush().await.is_ok() => {}
                Some(Ok(Message::Pong(_) | Message::Frame(_))) => {}
                Some(Ok(Message::Close(_))) => return drop(socket.flush().await),
                Some(Err(error)) => return close(&mut socket, close_code(&error), &error.to_string()).await,
                Some(Ok(Message::Ping(_))) | None => return,
            },
        }
    }
    // The client learns which of its requests were not executed, and sends those to another server.
    if socket.send(Message::text(Responses::closing(requests.last))).await.is_err() {
        return;
    }
    while let Some(progress) = requests.in_progress.next().await {
        let responses = requests.collect(progress);
        if socket.send(Message::text(responses)).await.is_err() {
            return;
        }
    }
    close(&mut socket, CloseCode::Away, "the server closes this connection").await;
}

/// The code for a message that cannot be read (RFC 6455 §7.4.1).
fn close_code(error: &SocketError) -> CloseCode {
    match error {
        SocketError::Capacity(_) => CloseCode::Size,
        SocketError::Utf8(_) => CloseCode::Invalid,
        _ => CloseCode::Protocol,
    }
}

async fn close<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut WebSocketStream<S>,
    code: CloseCode,
    why: &str,
) {
    /// As much as fits into the frame.
    const REASON_BYTES_MAX: usize = 123;
    let end = why.floor_char_boundary(REASON_BYTES_MAX);
    let reason = why[..end].into();
    // The client may have disconnected.
    let _ = socket.close(Some(CloseFrame { code, reason })).await;
}

/// The requests of a connection that have no response yet, or not all of it.
struct Requests<'a> {
    responder: &'a Responder,
    authorization: Option<HeaderValue>,
    in_progress: FuturesUnordered<Abortable<BoxFuture<'a, Progress>>>,
    abort_handles: HashMap<u64, AbortHandle>,
    /// The highest number of a request that was begun.
    last: Option<u64>,
}

/// What the server sends next for a request.
struct Progress {
    id: u64,
    part: Part,
}

enum Part {
    /// All of the response.
    Response(Response<Body>),
    /// A response whose body follows in parts.
    Begin(Response<()>, OpenBody),
    More(bytes::Bytes, OpenBody),
    End,
}

/// A body without a length, and its request, which is in progress until it ends.
type OpenBody = (Body, InProgress);

impl<'a> Requests<'a> {
    /// Begins the requests of a message, or cancels them. An error describes what is wrong with the message.
    fn begin(&mut self, message: bytes::Bytes) -> Result<(), String> {
        for request in read_requests(&message, self.authorization.as_ref())? {
            let id = request.id;
            match request.request {
                None => drop(self.abort_handles.remove(&id).map(|handle| handle.abort())),
                Some(_) if self.abort_handles.contains_key(&id) => {
                    return Err(format!(
                        "two open requests have the number {id}: each must have its own"
                    ));
                }
                Some(Err(error)) => self.add(id, refused(id, error)),
                Some(Ok(request)) => {
                    self.last = self.last.max(Some(id));
                    self.add(id, respond(self.responder, id, request).boxed());
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, id: u64, progress: BoxFuture<'a, Progress>) {
        let (handle, registration) = AbortHandle::new_pair();
        self.abort_handles.insert(id, handle);
        self.in_progress.push(Abortable::new(progress, registration));
    }

    /// One message with this part of a response and those that are there as well.
    fn collect(&mut self, first: Result<Progress, Aborted>) -> String {
        let mut responses = Responses::default();
        let mut next = Some(first);
        while let Some(progress) = next {
            // A cancelled request has no response.
            if let Ok(Progress { id, part }) = progress {
                self.abort_handles.remove(&id);
                if let Some(body) = responses.add(id, part) {
                    self.add(id, next_part(id, body).boxed());
                }
            }
            next = match responses.bytes() < RESPONSES_BYTES_MAX {
                true => self.in_progress.next().now_or_never().flatten(),
                false => None,
            };
        }
        responses.finish()
    }
}

async fn respond(responder: &Responder, id: u64, request: Request<Body>) -> Progress {
    let in_progress = responder.state().begin_request(true);
    let part = match responder.respond(request).await {
        Ok(response) if response.body().size_hint().exact().is_some() => Part::Response(response),
        Ok(response) => {
            let (head, body) = response.into_parts();
            Part::Begin(Response::from_parts(head, ()), (body, in_progress))
        }
        // The client has left during a stall.
        Err(_) => Part::End,
    };
    Progress { id, part }
}

async fn next_part(id: u64, (mut body, in_progress): OpenBody) -> Progress {
    loop {
        let Some(Ok(frame)) = body.frame().await else { return Progress { id, part: Part::End } };
        if let Ok(data) = frame.into_data() {
            return Progress { id, part: Part::More(data, (body, in_progress)) };
        }
    }
}

fn refused<'a>(id: u64, error: Error) -> BoxFuture<'a, Progress> {
    let response = super::responder::problem(&error);
    std::future::ready(Progress { id, part: Part::Response(response) }).boxed()
}
