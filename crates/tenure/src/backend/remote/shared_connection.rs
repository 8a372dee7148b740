//! One connection to a server for all calls of this program: a WebSocket whose messages are lists of requests and of
//! responses. One system call carries many of them, and a waiting call costs the server no connection.

mod messages;
mod unread_parts;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use hyper::body::Bytes;
use parking_lot::Mutex;
use reqwest::header::HeaderMap;
use reqwest::{StatusCode, header};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::access::Clients;
use super::{ANSWER_BYTES_MAX, ANSWER_MAX, HttpAnswer, HttpCall, PING_EVERY, failure};
use crate::backend::failure::Failure;
use messages::{ResponseEvent, read_events};
use unread_parts::{PartReceiver, PartSender};

/// What is read with one system call.
const READ_BYTES: usize = 16 * 1024;
/// The connection is closed if the server sends nothing for this long, not even the response to a ping.
const SILENCE_MAX: Duration = PING_EVERY.saturating_mul(3);

type Socket = WebSocketStream<reqwest::Upgraded>;

/// A response, successful or not.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Vec<u8>,
}

impl Answer {
    /// The response of a success, or the failure.
    pub(super) fn into_result(self) -> Result<HttpAnswer, Failure> {
        let Answer { status, headers, body } = self;
        match status {
            200..300 => Ok(HttpAnswer { headers, body }),
            _ => Err(failure::failure(status, failure::retry_after(&headers), &body)),
        }
    }
}

/// Why a connection was not opened.
#[derive(Clone, Copy, Debug)]
pub(super) enum NotOpened {
    /// The server, or a proxy before it, does not support it.
    Unsupported,
    Unreachable,
}

/// The parts of a response that has no end. The server stops to send them when this is dropped.
#[derive(Debug)]
pub(super) struct Parts {
    connection: Arc<SharedConnection>,
    id: u64,
    received: PartReceiver,
}

impl Parts {
    /// The next part; `None` at the end of the stream or of the connection.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        self.received.next().await
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.connection.pending.lock().cancel(self.id);
    }
}

/// A connection to a server. It is closed when this is dropped, or when the server or the network closes it.
#[derive(Debug)]
pub(super) struct SharedConnection {
    outgoing: mpsc::UnboundedSender<Outgoing>,
    pending: Arc<Mutex<Pending>>,
}

/// A part of a message.
#[derive(Debug)]
struct Outgoing {
    id: u64,
    text: String,
}

/// The requests without a response.
#[derive(Debug)]
struct Pending {
    /// For cancelling streams. It does not keep the connection open.
    outgoing: mpsc::WeakUnboundedSender<Outgoing>,
    latest: u64,
    waiting: HashMap<u64, Waiting>,
    is_closed: bool,
}

impl Pending {
    fn new(outgoing: mpsc::WeakUnboundedSender<Outgoing>) -> Self {
        Pending { outgoing, latest: 0, waiting: HashMap::new(), is_closed: false }
    }

    /// Forgets a request, and notifies the server.
    fn cancel(&mut self, id: u64) {
        if self.waiting.remove(&id).is_some()
            && let Some(outgoing) = self.outgoing.upgrade()
        {
            // The end of the connection cancels it, too.
            let _ = outgoing.send(Outgoing { id, text: messages::cancel(id) });
        }
    }
}

#[derive(Debug)]
enum Waiting {
    /// For the response.
    Answer(oneshot::Sender<Result<Received, Failure>>),
    /// For the next parts of a stream.
    Parts(PartSender),
}

#[derive(Debug)]
struct Received {
    id: u64,
    answer: Answer,
    /// The parts of the body, if it is a stream.
    parts: Option<PartReceiver>,
}

/// A request that is cancelled if its caller stops waiting.
struct SentRequest<'a> {
    connection: &'a SharedConnection,
    id: u64,
    is_answered: bool,
}

impl Drop for SentRequest<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.connection.pending.lock().cancel(self.id);
        }
    }
}

impl SharedConnection {
    /// Opens a connection.
    pub(super) async fn open(clients: &Clients, server: &str) -> Result<Self, NotOpened> {
        let request = clients.signed(clients.upgrades().get(format!("{server}/v1/websocket")));
        let request = request
            .header(header::CONNECTION, "upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, generate_key());
        let response = timeout(ANSWER_MAX, request.send()).await;
        let response = match response {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => return Err(NotOpened::Unreachable),
            // Something on the way waits for more of the request.
            Err(_) => return Err(NotOpened::Unsupported),
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let is_unavailable = response.status().is_server_error();
            return Err(if is_unavailable {
                NotOpened::Unreachable
            } else {
                NotOpened::Unsupported
            });
        }
        let stream = response.upgrade().await.map_err(|_| NotOpened::Unreachable)?;
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(0)
            .max_message_size(Some(ANSWER_BYTES_MAX))
            .max_frame_size(Some(ANSWER_BYTES_MAX));
        let socket = WebSocketStream::from_raw_socket(stream, Role::Client, Some(config)).await;
        let (outgoing, to_send) = mpsc::unbounded_channel();
        let pending = Arc::new(Mutex::new(Pending::new(outgoing.downgrade())));
        tokio::spawn(run(socket, to_send, pending.clone()));
        Ok(SharedConnection { outgoing, pending })
    }

    /// Whether requests can be sent.
    pub(super) fn is_open(&self) -> bool {
        !self.pending.lock().is_closed
    }

    /// Sends a request and waits for its response.
    pub(super) async fn call(&self, call: &HttpCall, within: Duration) -> Result<Answer, Failure> {
        Ok(self.send(call, within).await?.answer)
    }

    /// Sends a request whose response is a stream. An error response has no parts.
    pub(super) async fn open_stream(
        self: &Arc<Self>,
        call: &HttpCall,
    ) -> Result<(Answer, Option<Parts>), Failure> {
        let Received { id, answer, parts } = self.send(call, ANSWER_MAX).await?;
        let parts = parts.map(|received| Parts { connection: self.clone(), id, received });
        Ok((answer, parts))
    }

    async fn send(&self, call: &HttpCall, within: Duration) -> Result<Received, Failure> {
        let (sender, response) = oneshot::channel();
        let id = {
            let mut pending = self.pending.lock();
            if pending.is_closed {
                return Err(not_sent());
            }
            pending.latest += 1;
            let id = pending.latest;
            pending.waiting.insert(id, Waiting::Answer(sender));
            id
        };
        let text = messages::request(id, call);
        let mut sent = SentRequest { connection: self, id, is_answered: false };
        // If the connection has just ended, its task fails the request.
        let _ = self.outgoing.send(Outgoing { id, text });
        match timeout(within, response).await {
            Ok(answered) => {
                sent.is_answered = true;
                answered.unwrap_or_else(|_| Err(lost("the connection broke")))
            }
            Err(_) => {
                // Other requests would wait for the same silent server.
                self.pending.lock().is_closed = true;
                Err(lost(&format!("no response within {} s", within.as_secs())))
            }
        }
    }
}

fn not_sent() -> Failure {
    Failure::unavailable("the connection to the server was closed")
}

fn lost(why: &str) -> Failure {
    Failure::Unknown(why.to_owned())
}

/// Sends requests and receives responses until the connection ends, and fails the requests that are left.
async fn run(
    socket: Socket,
    mut to_send: mpsc::UnboundedReceiver<Outgoing>,
    pending: Arc<Mutex<Pending>>,
) {
    let (mut sink, source) = socket.split();
    let received_at = Mutex::new(Instant::now());
    let mut last = None;
    // At the same time: a server that waits until its responses are read does not read requests either.
    let why = tokio::select! {
        biased;
        why = receive(source, &pending, &received_at, &mut last) => why,
        why = send(&mut sink, &mut to_send, &received_at) => why,
    };
    let waiting = {
        let mut pending = pending.lock();
        pending.is_closed = true;
        std::mem::take(&mut pending.waiting)
    };
    to_send.close();
    let mut unsent = HashSet::new();
    while let Ok(Outgoing { id, .. }) = to_send.try_recv() {
        unsent.insert(id);
    }
    for (id, waiting) in waiting {
        let Waiting::Answer(sender) = waiting else { continue };
        let may_be_executed = !unsent.contains(&id) && last.is_none_or(|last| id <= last);
        let failure = if may_be_executed { lost(&why) } else { not_sent() };
        // The caller may just have stopped waiting.
        let _ = sender.send(Err(failure));
    }
    let _ = timeout(ANSWER_MAX, sink.close()).await;
}

/// Sends requests, as many in one message as there are. Returns why that ended.
async fn send(
    sink: &mut SplitSink<Socket, Message>,
    to_send: &mut mpsc::UnboundedReceiver<Outgoing>,
    received_at: &Mutex<Instant>,
) -> String {
    let mut checks = tokio::time::interval_at(Instant::now() + PING_EVERY, PING_EVERY);
    loop {
        let message = tokio::select! {
            biased;
            first = to_send.recv() => {
                let Some(first) = first else {
                    return "the connection is not used any more".to_owned();
                };
                // The runtime prefers this task to calls that other threads have started. Without this, each of them
                // would get a message of its own.
                tokio::task::yield_now().await;
                let requests = std::iter::once(first).chain(std::iter::from_fn(|| to_send.try_recv().ok()));
                Message::text(messages::list(requests.map(|request| request.text)))
            }
            _ = checks.tick() => {
                let silent_for = received_at.lock().elapsed();
                if silent_for > SILENCE_MAX {
                    return "the server does not respond".to_owned();
                }
                // Responses to keep-alives are as good as those to pings, and most connections have them.
                if silent_for <= PING_EVERY {
                    continue;
                }
                Message::Ping(Bytes::new())
            }
        };
        if let Err(error) = sink.send(message).await {
            return error.to_string();
        }
    }
}

/// Receives responses. Returns why that ended. `last` is the last request that the server has executed, if it said so.
async fn receive(
    mut source: SplitStream<Socket>,
    pending: &Mutex<Pending>,
    received_at: &Mutex<Instant>,
    last: &mut Option<u64>,
) -> String {
    loop {
        let received = source.next().await;
        *received_at.lock() = Instant::now();
        match received {
            Some(Ok(Message::Text(text))) => {
                if let Err(why) = deliver(&text, pending, last) {
                    return why;
                }
            }
            Some(Ok(Message::Close(_))) | None => {
                return "the server closed the connection".to_owned();
            }
            Some(Ok(_)) => {}
            Some(Err(error)) => return error.to_string(),
        }
    }
}

/// Passes the responses of a message to their callers.
fn deliver(message: &str, pending: &Mutex<Pending>, last: &mut Option<u64>) -> Result<(), String> {
    let events = read_events(message)?;
    let mut pending = pending.lock();
    for event in events {
        match event {
            ResponseEvent::Answer { id, answer, is_open } => {
                let Some(Waiting::Answer(sender)) = pending.waiting.remove(&id) else { continue };
                let parts = is_open.then(|| {
                    let (parts, receiver) = unread_parts::channel();
                    pending.waiting.insert(id, Waiting::Parts(parts));
                    receiver
                });
                let _ = sender.send(Ok(Received { id, answer, parts }));
            }
            ResponseEvent::Part { id, data } => {
                if let Some(Waiting::Parts(parts)) = pending.waiting.get(&id)
                    && parts.send(data).is_err()
                {
                    pending.cancel(id);
                }
            }
            ResponseEvent::End { id } => drop(pending.waiting.remove(&id)),
            ResponseEvent::Closing { last: executed } => {
                pending.is_closed = true;
                *last = Some(executed);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stream_that_is_not_read_is_cancelled() {
        let (outgoing, mut to_send) = mpsc::unbounded_channel();
        let pending = Mutex::new(Pending::new(outgoing.downgrade()));
        let (sender, mut parts) = unread_parts::channel();
        pending.lock().waiting.insert(1, Waiting::Parts(sender));
        let message = format!(r#"[{{"id":1,"data":"{}"}}]"#, "x".repeat(1 << 20));
        for _ in 0..12 {
            deliver(&message, &pending, &mut None).unwrap();
            assert!(parts.next().await.is_some());
        }
        for _ in 0..12 {
            deliver(&message, &pending, &mut None).unwrap();
        }
        assert_eq!(to_send.try_recv().unwrap().text, messages::cancel(1));
        for _ in 0..9 {
            assert!(parts.next().await.is_some());
        }
        assert!(parts.next().await.is_none());
    }
}
