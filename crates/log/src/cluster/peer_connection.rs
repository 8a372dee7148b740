//! Connections to other nodes. Each is kept open, and carries any number of concurrent calls.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tenure_core::budget::{LATE, PEER_LATE};
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot, watch};

use super::dialer::Dialer;
use super::frame::{frame, read_frame};
use super::message::{PingReply, Request};
use super::transport::Stream;
use crate::runtime::{Instant, Tasks, sleep, timeout};
use crate::wal::position::LogPosition;
use crate::wal::record::Member;

/// Pause before another attempt to connect.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// Time between two pings.
const PING_INTERVAL: Duration = PEER_LATE.saturating_sub(LATE);
/// A connection is closed if nothing was received for this long.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages that wait to be sent on one connection. A sender waits while there are more.
pub(super) const QUEUED_FRAMES_MAX: usize = 64;
/// Appends, or forwarded batches, that are sent to one node before the first has a reply.
pub(crate) const PIPELINED_CALLS_MAX: usize = 100;
/// Queued messages are sent together up to this size.
const WRITE_BYTES_MAX: usize = 64 * 1024;
/// The call number of a ping.
pub(super) const PING: u64 = 0;
/// The call number of messages that get no reply.
pub(super) const NOTICE: u64 = u64::MAX;

/// Why a call has no reply. The request may have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RpcError {
    /// There is no connection.
    #[error("there is no connection to the node")]
    Down,
    /// The connection broke, or the other node could not answer.
    #[error("the connection to the node broke before it answered")]
    Broken,
}

/// The connection to one node. It is reopened whenever it breaks, until this is dropped.
pub(crate) struct PeerConnection {
    calls: watch::Receiver<Option<Arc<Calls>>>,
    contact: Arc<Mutex<Contact>>,
    furthest_position: Mutex<LogPosition>,
    _keeper: Tasks,
}

/// What was last received from a node.
struct Contact {
    at: Instant,
    ping_reply: PingReply,
}

impl Contact {
    fn now() -> Self {
        Contact { at: Instant::now(), ping_reply: PingReply::default() }
    }
}

impl PeerConnection {
    fn new(dialer: Arc<Dialer>, node: u64, member: Member) -> Self {
        let (current, calls) = watch::channel(None);
        let contact = Arc::new(Mutex::new(Contact::now()));
        let mut keeper = Tasks::default();
        keeper.spawn(maintain(dialer, node, member, current, contact.clone()));
        PeerConnection { calls, contact, furthest_position: Mutex::default(), _keeper: keeper }
    }

    /// Whether the node is connected.
    pub(crate) fn is_open(&self) -> bool {
        self.calls.borrow().is_some()
    }

    /// Resolves once the node is connected.
    pub(crate) async fn connected(&self) {
        let mut calls = self.calls.clone();
        if calls.wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Sends a request and waits for the reply.
    pub(crate) async fn call<A: DeserializeOwned>(
        &self,
        request: &Request<'_>,
    ) -> Result<A, RpcError> {
        self.send(request).await?.reply().await
    }

    /// Sends a request. Waiting for its reply can be interrupted and resumed.
    pub(crate) async fn send(&self, request: &Request<'_>) -> Result<PendingCall, RpcError> {
        let calls = self.calls.borrow().clone().ok_or(RpcError::Down)?;
        calls.send(request).await.ok_or(RpcError::Broken)
    }

    /// Sends a message that gets no reply. It is dropped if there is no connection, or too much is waiting to be sent.
    pub(crate) fn notify(&self, request: &Request<'_>) {
        if let Some(calls) = &*self.calls.borrow() {
            let _ = calls.frames.try_send(frame(NOTICE, request));
        }
    }

    /// Asks for a new [`Self::ping_reply`] before the next regular ping.
    pub(super) fn ping(&self) {
        if let Some(calls) = &*self.calls.borrow() {
            let _ = calls.frames.try_send(frame(PING, &()));
        }
    }

    /// Records how much of this node's log the other node has acknowledged.
    pub(crate) fn note_position(&self, position: LogPosition) {
        let mut furthest = self.furthest_position.lock();
        *furthest = position.max(*furthest);
    }

    /// The furthest position that the node has ever acknowledged. openraft forgets it as soon as the node lacks an entry.
    pub(super) fn furthest_position(&self) -> LogPosition {
        *self.furthest_position.lock()
    }

    /// The time since the last message from the node.
    pub(super) fn silent_for(&self) -> Duration {
        self.contact.lock().at.elapsed()
    }

    /// What the node last reported of itself.
    pub(super) fn ping_reply(&self) -> PingReply {
        self.contact.lock().ping_reply
    }
}

/// The connections to all members. Each is opened when it is first needed.
pub(crate) struct PeerConnections {
    pub(super) dialer: Arc<Dialer>,
    connections: Mutex<HashMap<u64, (Member, Arc<PeerConnection>)>>,
}

impl PeerConnections {
    /// No connections yet.
    pub(crate) fn new(dialer: Dialer) -> Self {
        PeerConnections { dialer: Arc::new(dialer), connections: Mutex::default() }
    }

    /// The connection to a member.
    pub(crate) fn get(&self, node: u64, member: &Member) -> Arc<PeerConnection> {
        let mut connections = self.connections.lock();
        if let Some((known, connection)) = connections.get(&node)
            && known == member
        {
            return connection.clone();
        }
        let connection = Arc::new(PeerConnection::new(self.dialer.clone(), node, member.clone()));
        connections.insert(node, (member.clone(), connection.clone()));
        connection
    }

    /// Closes the connections to nodes that are not members any more, or have another address.
    pub(super) fn retain_members(&self, members: &BTreeMap<u64, Member>) {
        self.connections.lock().retain(|node, (known, _)| members.get(node) == Some(known));
    }
}

/// Keeps a connection open. Publishes it in `current` while it is.
async fn maintain(
    dialer: Arc<Dialer>,
    node: u64,
    member: Member,
    current: watch::Sender<Option<Arc<Calls>>>,
    contact: Arc<Mutex<Contact>>,
) {
    let mut logged = None;
    let mut was_silent = false;
    loop {
        if member.peer.is_empty() {
            // A single node has no address yet. Once it has one, this connection is replaced by another.
            return std::future::pending().await;
        }
        let lost = match dialer.connect(node, &member).await {
            Ok((stream, _)) => {
                tracing::info!(event = "peer_reached", peer = node, address = member.peer);
                logged = None;
                let (frames, to_send) = mpsc::channel(QUEUED_FRAMES_MAX);
                frames.try_send(frame(PING, &())).expect("the channel is new");
                let calls = Arc::new(Calls { frames, pending: Mutex::default() });
                *contact.lock() = Contact::now();
                current.send_replace(Some(calls.clone()));
                // On a slow network, a ping can wait behind a large message. Its repetition gets the whole time.
                let unchecked_for = if was_silent { SILENCE_TIMEOUT } else { Duration::ZERO };
                let lost = tokio::select! {
                    biased;
                    lost = exchange(stream, &calls, to_send, &contact) => lost,
                    lost = detect_silence(&dialer, node, &member, &contact, unchecked_for) => lost,
                };
                was_silent = lost.kind() == io::ErrorKind::TimedOut;
                current.send_replace(None);
                calls.close();
                lost
            }
            Err(why) => why,
        };
        let why = match lost.kind() {
            io::ErrorKind::UnexpectedEof => "the other node closed the connection".to_owned(),
            _ => lost.to_string(),
        };
        if logged.as_ref() != Some(&why) {
            tracing::warn!(event = "peer_lost", peer = node, address = member.peer, why);
            logged = Some(why);
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// Resolves if the node answers on a new connection, but not on the present one, which a firewall may have forgotten. A node
/// that is only slow answers neither.
async fn detect_silence(
    dialer: &Dialer,
    node: u64,
    member: &Member,
    contact: &Mutex<Contact>,
    unchecked_for: Duration,
) -> io::Error {
    sleep(unchecked_for).await;
    loop {
        let heard_at = contact.lock().at;
        sleep(PEER_LATE.saturating_sub(heard_at.elapsed()).max(RECONNECT_DELAY)).await;
        let is_silent = || contact.lock().at == heard_at;
        if is_silent() && dialer.probe(node, member).await.is_ok() && is_silent() {
            let why = "the connection has stopped responding, but a new one works";
            return io::Error::new(io::ErrorKind::TimedOut, why);
        }
    }
}

/// Sends requests and receives replies until the connection breaks. Returns why it did.
async fn exchange(
    stream: Box<dyn Stream>,
    calls: &Calls,
    mut to_send: mpsc::Receiver<Vec<u8>>,
    contact: &Mutex<Contact>,
) -> io::Error {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let reading = async {
        loop {
            let read = timeout(SILENCE_TIMEOUT, read_frame(&mut reader)).await;
            let (call, reply) = read.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
            contact.lock().at = Instant::now();
            match call {
                PING => {
                    contact.lock().ping_reply = postcard::from_bytes(&reply).unwrap_or_default()
                }
                _ => calls.complete(call, reply),
            }
        }
    };
    let writing = async {
        let mut pinged = Instant::now();
        loop {
            // Pings are also sent between requests: a live node may need long to reply to those.
            let pause = PING_INTERVAL.saturating_sub(pinged.elapsed());
            let next = match pause.is_zero() {
                true => None,
                false => timeout(pause, to_send.recv()).await.ok(),
            };
            let bytes = match next {
                Some(Some(bytes)) => with_queued(bytes, &mut to_send),
                Some(None) => return Ok(()),
                None => {
                    pinged = Instant::now();
                    frame(PING, &())
                }
            };
            writer.write_all(&bytes).await?;
            writer.flush().await?;
        }
    };
    let ended: io::Result<()> = tokio::select! {
        biased;
        ended = reading => ended,
        ended = writing => ended,
    };
    ended.err().unwrap_or_else(|| io::ErrorKind::ConnectionAborted.into())
}

/// Adds the messages that are queued after the first one, so that one write sends them all.
pub(super) fn with_queued(mut bytes: Vec<u8>, queued: &mut mpsc::Receiver<Vec<u8>>) -> Vec<u8> {
    while bytes.len() < WRITE_BYTES_MAX
        && let Ok(next) = queued.try_recv()
    {
        bytes.extend(next);
    }
    bytes
}

/// The calls in progress on one connection.
struct Calls {
    frames: mpsc::Sender<Vec<u8>>,
    pending: Mutex<ReplySenders>,
}

#[derive(Default)]
struct ReplySenders {
    latest: u64,
    senders: HashMap<u64, oneshot::Sender<Vec<u8>>>,
    closed: bool,
}

impl Calls {
    async fn send(self: Arc<Self>, request: &Request<'_>) -> Option<PendingCall> {
        let (sender, reply) = oneshot::channel();
        let number = self.register(sender)?;
        let call = PendingCall { calls: self, number, reply };
        call.calls.frames.send(frame(number, request)).await.ok()?;
        Some(call)
    }

    fn register(&self, sender: oneshot::Sender<Vec<u8>>) -> Option<u64> {
        let mut pending = self.pending.lock();
        if pending.closed {
            return None;
        }
        pending.latest += 1;
        let number = pending.latest;
        pending.senders.insert(number, sender);
        Some(number)
    }

    fn complete(&self, call: u64, reply: Vec<u8>) {
        if let Some(sender) = self.pending.lock().senders.remove(&call) {
            // The caller may just have stopped waiting.
            let _ = sender.send(reply);
        }
    }

    fn close(&self) {
        *self.pending.lock() = ReplySenders { closed: true, ..ReplySenders::default() };
    }
}

/// A request whose reply has not been read yet. Dropping it discards the reply.
pub(crate) struct PendingCall {
    calls: Arc<Calls>,
    number: u64,
    reply: oneshot::Receiver<Vec<u8>>,
}

impl PendingCall {
    /// Waits for the reply. It can be read once; cancel-safe until then.
    pub(crate) async fn reply<A: DeserializeOwned>(&mut self) -> Result<A, RpcError> {
        let reply = (&mut self.reply).await.map_err(|_| RpcError::Broken)?;
        postcard::from_bytes(&reply).map_err(|_| RpcError::Broken)
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.calls.pending.lock().senders.remove(&self.number);
    }
}
