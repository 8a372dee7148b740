//! One connection to a server for all calls of this program: a WebSocket whose messages are lists of requests and of
//! responses. One system call carries many of them, and a waiting call costs the server no connection.

mod messages;
mod pending;
mod slot;
mod unread_parts;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures::stream::{SplitSink, SplitStream};
use futures::{FutureExt, SinkExt, StreamExt};
use parking_lot::Mutex;
use reqwest::StatusCode;
use tenure_runtime::Runtime;
use tokio::sync::Notify;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

pub(super) use slot::WebSocketSlot;

use super::limits::{ANSWER_BYTES_MAX, PING_INTERVAL};
use super::pools::{Pool, Pools};
use super::{HttpAnswer, HttpCall};
use crate::internal::Failure;
use crate::internal::timeouts::ANSWER_MAX;
use pending::{Pending, Received};
use unread_parts::PartReceiver;

/// What is read with one system call.
const READ_BYTES: usize = 32 * 1024;
/// The connection is closed if the server sends nothing for this long, not even the response to a ping.
const SILENCE_MAX: Duration = PING_INTERVAL.saturating_mul(3);
/// How often the time limits of all requests are checked. That is cheaper than a timer for each.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

type Socket = WebSocketStream<reqwest::Upgraded>;

/// Why a WebSocket was not opened.
#[derive(Clone, Copy, Debug)]
enum NotOpened {
    /// The server, or a proxy before it, does not support it.
    Unsupported,
    Unreachable,
}

/// A WebSocket that works. It is closed when this is dropped, or when the server or the network closes it.
pub(super) struct WebSocket(Arc<Shared>);

/// What callers share with the task that has the socket.
struct Shared {
    runtime: Arc<dyn Runtime>,
    pending: Mutex<Pending>,
    /// There is something to send.
    to_send: Notify,
    dropped: Notify,
}

/// Wakes the task that sends.
impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.to_send.notify_one();
    }
}

impl Shared {
    /// Has requests sent when the caller's executor has run its other ready tasks, whose requests then share the message.
    fn send_after_ready_tasks(self: &Arc<Self>) {
        // Tokio keeps the waker until then. In another executor it is used at once.
        let waker = Waker::from(self.clone());
        if pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
    }
}

/// A request that is cancelled when this is dropped, unless its response has ended.
struct SentRequest {
    socket: Arc<WebSocket>,
    id: u64,
    has_ended: bool,
}

impl Drop for SentRequest {
    fn drop(&mut self) {
        if !self.has_ended && self.socket.0.pending.lock().cancel(self.id) {
            self.socket.0.to_send.notify_one();
        }
    }
}

/// The parts of a response that has no end. The server stops to send them when this is dropped.
pub(super) struct Parts {
    received: PartReceiver,
    _request: SentRequest,
}

impl Parts {
    /// The next part; `None` at the end of the stream or of the connection.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        self.received.next().await
    }
}

impl Drop for WebSocket {
    fn drop(&mut self) {
        self.0.dropped.notify_one();
    }
}

impl WebSocket {
    async fn open(pools: &Pools) -> Result<Self, NotOpened> {
        let runtime = pools.settings.runtime.clone();
        // After the time limit, something on the way waits for more of the request or does not pass frames on.
        let socket = runtime.until(runtime.now() + ANSWER_MAX, handshake(pools)).await;
        let socket = socket.unwrap_or(Err(NotOpened::Unsupported))?;
        let pending = Mutex::new(Pending::new(runtime.now()));
        let shared =
            Arc::new(Shared { runtime, pending, to_send: Notify::new(), dropped: Notify::new() });
        shared.runtime.spawn(Box::pin(run(socket, shared.clone())));
        Ok(WebSocket(shared))
    }

    /// Whether requests can be sent.
    fn is_open(&self) -> bool {
        !self.0.pending.lock().is_closed
    }

    /// Sends a request and waits for its response.
    pub(super) async fn call(
        self: Arc<Self>,
        call: &HttpCall,
        within: Duration,
    ) -> Result<HttpAnswer, Failure> {
        Ok(self.send(call, within).await?.0.answer)
    }

    /// Sends a request whose response is a stream.
    pub(super) async fn open_stream(self: Arc<Self>, call: &HttpCall) -> Result<Parts, Failure> {
        let (Received { parts, .. }, _request) = self.send(call, ANSWER_MAX).await?;
        let received = parts.ok_or_else(|| {
            Failure::NotUnderstood("the server did not open the requested event stream".into())
        })?;
        Ok(Parts { received, _request })
    }

    async fn send(
        self: Arc<Self>,
        call: &HttpCall,
        within: Duration,
    ) -> Result<(Received, SentRequest), Failure> {
        let now = self.0.runtime.now();
        let ((id, mut response), mut is_busy) = {
            let mut pending = self.0.pending.lock();
            (pending.add(call, now, within)?, pending.is_busy)
        };
        let mut request = SentRequest { socket: self, id, has_ended: false };
        let response = poll_fn(|context| {
            let (response, shared) = (response.poll_unpin(context), &request.socket.0);
            // Only the first time: if the executor is blocked, the library's thread polls this next.
            if std::mem::take(&mut is_busy) {
                shared.send_after_ready_tasks();
            } else if response.is_pending() {
                shared.to_send.notify_one();
            }
            response
        });
        let broken = |_| Err(Failure::Unknown("the connection to the server broke".into()));
        let received = response.await.unwrap_or_else(broken)?;
        request.has_ended = received.parts.is_none();
        Ok((received, request))
    }
}

/// Opens a WebSocket, and checks that it works: some proxies pass the status 101 on, and then no frames.
async fn handshake(pools: &Pools) -> Result<Socket, NotOpened> {
    let key = generate_key();
    let accept = derive_accept_key(key.as_bytes());
    let call = HttpCall::get("/v1/websocket")
        .header("connection", "upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", key);
    let request = pools.request(Pool::Upgrades, &call).map_err(|_| NotOpened::Unreachable)?;
    let response = request.send().await.map_err(|_| NotOpened::Unreachable)?;
    let is_accepted =
        response.headers().get("sec-websocket-accept").is_some_and(|it| it == &accept);
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS if is_accepted => {}
        status if status.is_server_error() => return Err(NotOpened::Unreachable),
        _ => return Err(NotOpened::Unsupported),
    }
    let stream = response.upgrade().await.map_err(|_| NotOpened::Unsupported)?;
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .write_buffer_size(0)
        .max_message_size(Some(ANSWER_BYTES_MAX))
        .max_frame_size(Some(ANSWER_BYTES_MAX));
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, Some(config)).await;
    socket.send(Message::Ping(Default::default())).await.map_err(|_| NotOpened::Unsupported)?;
    match socket.next().await {
        Some(Ok(Message::Pong(_))) => Ok(socket),
        // The server closes it.
        Some(Ok(_)) => Err(NotOpened::Unreachable),
        Some(Err(_)) | None => Err(NotOpened::Unsupported),
    }
}

/// Sends requests and receives responses until the connection ends, and fails the requests that are left.
async fn run(socket: Socket, shared: Arc<Shared>) {
    let (mut sink, source) = socket.split();
    // At the same time: a server that waits until its responses are read does not read requests either.
    let why = tokio::select! {
        biased;
        why = receive(source, &shared) => why,
        why = send(&mut sink, &shared) => why,
        why = watch_time(&shared) => why,
        () = shared.dropped.notified() => "this program closed its connection to the server before the response came".to_owned(),
    };
    shared.pending.lock().fail_all(&why);
    shared.runtime.until(shared.runtime.now() + ANSWER_MAX, sink.close()).await;
}

/// Sends requests, as many in one message as there are. Returns why that ended.
async fn send(sink: &mut SplitSink<Socket, Message>, shared: &Shared) -> String {
    loop {
        shared.to_send.notified().await;
        // The executor prefers this task to calls that other threads have started. Without this, each of them would get
        // a message of its own. A single caller would only pay a system call for it.
        if shared.pending.lock().is_busy {
            tokio::task::yield_now().await;
        }
        while let Some(message) = { shared.pending.lock().next_message() } {
            if let Err(error) = sink.send(message).await {
                return error.to_string();
            }
        }
    }
}

/// Receives responses. Returns why that ended.
async fn receive(mut source: SplitStream<Socket>, shared: &Shared) -> String {
    loop {
        let responses = match source.next().await {
            Some(Ok(Message::Text(text))) => match messages::read_events(&text) {
                Ok(responses) => responses,
                Err(why) => return why,
            },
            Some(Ok(Message::Close(_))) | None => {
                return "the server closed the connection".to_owned();
            }
            Some(Ok(_)) => Vec::new(),
            Some(Err(error)) => return error.to_string(),
        };
        let (answers, has_cancelled) =
            shared.pending.lock().receive(responses, shared.runtime.now());
        // Outside of the lock, which each caller needs for its next request. It may just have stopped waiting.
        answers.into_iter().for_each(|(caller, answer)| drop(caller.send(answer)));
        if has_cancelled {
            shared.to_send.notify_one();
        }
    }
}

/// Fails requests that are not answered in time, and has pings sent. Returns when the server is silent.
async fn watch_time(shared: &Shared) -> String {
    loop {
        shared.runtime.sleep(CHECK_INTERVAL).await;
        if shared.pending.lock().check_time(shared.runtime.now()) > SILENCE_MAX {
            return "the server does not respond".to_owned();
        }
        shared.to_send.notify_one();
    }
}
