//! Connections in memory between the nodes of one process, without authentication, that can be cut. With sockets, the
//! paused clock would jump while data is on its way.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_log::{Accepting, Opening, Stream, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, join, split};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::AbortHandle;
use tokio::time::sleep;

/// A connection transfers this many bytes at once.
const PACKET_BYTES: usize = 16 * 1024;

/// The ports of all tests, by their addresses.
static PORTS: Mutex<BTreeMap<String, UnboundedSender<Incoming>>> = Mutex::new(BTreeMap::new());

/// The port and the connections of one node.
pub(super) struct Loopback {
    address: String,
    /// Connections that were not accepted yet. They also arrive while the node is down.
    backlog: Arc<tokio::sync::Mutex<UnboundedReceiver<Incoming>>>,
    state: Arc<Mutex<State>>,
}

struct Incoming {
    from: String,
    stream: DuplexStream,
    relay: AbortHandle,
}

#[derive(Default)]
struct State {
    cut: bool,
    /// Incoming connections break after this many bytes.
    incoming_bytes_max: Option<u64>,
    /// Whether the node sent anything after the handshake, on a connection that it opened.
    has_sent: bool,
    /// How often the connections that the node had opened were silenced.
    silences: u64,
    /// Addresses that cannot be reached.
    unreachable: Vec<String>,
    /// The delay after each full packet on connections that the node opened.
    delay: Option<Duration>,
    /// Locked while the replies to this node are held back.
    replies: Arc<RwLock<()>>,
    /// The task of each connection, with the address to which the node opened it. `None`: it accepted it.
    relays: Vec<(Option<String>, AbortHandle)>,
}

impl Loopback {
    pub(super) fn new() -> Self {
        let mut ports = PORTS.lock();
        let address = format!("loopback:{}", ports.len() + 1);
        let (port, backlog) = unbounded_channel();
        ports.insert(address.clone(), port);
        Loopback { address, backlog: Arc::new(backlog.into()), state: Arc::default() }
    }

    /// A transport with this one's port, for another start of the node.
    pub(super) fn restarted(&self) -> Self {
        Loopback { address: self.address(), backlog: self.backlog.clone(), state: Arc::default() }
    }

    pub(super) fn address(&self) -> String {
        self.address.clone()
    }

    /// Closes all connections and rejects new ones, or accepts them again.
    pub(super) fn cut(&self, cut: bool) {
        let mut state = self.state.lock();
        state.cut = cut;
        state.relays.drain(..).for_each(|(_, relay)| relay.abort());
    }

    /// Closes the connections to one address and prevents new ones.
    pub(super) fn block(&self, address: &str) {
        let mut state = self.state.lock();
        state.unreachable.push(address.to_owned());
        let relays = state.relays.iter().filter(|(to, _)| to.as_deref() == Some(address));
        relays.for_each(|(_, relay)| relay.abort());
    }

    /// Drops all further bytes of the connections that this node has opened. New ones work.
    pub(super) fn silence(&self) {
        self.state.lock().silences += 1;
    }

    /// Allows connections to all addresses again.
    pub(super) fn unblock(&self) {
        self.state.lock().unreachable.clear();
    }

    /// Delays each [`PACKET_BYTES`] that this node sends on connections that it opened.
    pub(super) fn slow_down(&self, pace: Duration) {
        self.state.lock().delay = Some(pace);
    }

    /// Holds back the replies to this node's requests until the result is dropped.
    pub(super) fn hold_replies(&self) -> OwnedRwLockWriteGuard<()> {
        self.state.lock().replies.clone().try_write_owned().unwrap()
    }

    /// Lets incoming connections break after this many bytes from now on.
    pub(super) fn break_after(&self, bytes: u64) {
        self.state.lock().incoming_bytes_max = Some(bytes);
    }

    /// Whether this node sent anything after the handshake, on a connection that it opened.
    pub(super) fn has_sent(&self) -> bool {
        self.state.lock().has_sent
    }
}

impl Transport for Loopback {
    fn open(&self, address: &str) -> Opening {
        let (from, to, shared) = (self.address(), address.to_owned(), self.state.clone());
        Box::pin(async move {
            let mut state = shared.lock();
            if state.cut || state.unreachable.contains(&to) {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            let ((own, caller), (stream, callee)) = (duplex(PACKET_BYTES), duplex(PACKET_BYTES));
            let relay = tokio::spawn(relay(caller, callee, shared.clone())).abort_handle();
            state.relays.push((Some(to.clone()), relay.clone()));
            let sent = PORTS.lock()[&to].send(Incoming { from, stream, relay });
            sent.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(own) as Box<dyn Stream>)
        })
    }

    fn accept(&self) -> Accepting<'_> {
        Box::pin(async {
            let incoming = self.backlog.lock().await.recv().await;
            let Incoming { from, stream, relay } = incoming.expect("ports are never removed");
            let state = self.state.clone();
            let opening: Opening = Box::pin(async move {
                let mut state = state.lock();
                if state.cut {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                state.relays.push((None, relay));
                let (reader, writer) = split(stream);
                let reader = reader.take(state.incoming_bytes_max.unwrap_or(u64::MAX));
                Ok(Box::new(join(reader, writer)) as Box<dyn Stream>)
            });
            Ok((from, opening))
        })
    }
}

/// Copies the bytes of one connection until one side closes it. `state` is that of the caller.
async fn relay(caller: DuplexStream, callee: DuplexStream, state: Arc<Mutex<State>>) {
    let ((mut from_caller, mut to_caller), (mut from_callee, mut to_callee)) =
        (split(caller), split(callee));
    let silences = state.lock().silences;
    let pass = async || {
        let is_silent = state.lock().silences != silences;
        if is_silent {
            std::future::pending::<()>().await;
        }
    };
    let requests = async {
        let (mut packet, mut is_handshake) = (vec![0; PACKET_BYTES], true);
        while let Ok(length @ 1..) = from_caller.read(&mut packet).await {
            state.lock().has_sent |= !std::mem::take(&mut is_handshake);
            pass().await;
            // If the callee has closed the connection, its last response is still delivered.
            let _ = to_callee.write_all(&packet[..length]).await;
            let delay = state.lock().delay.filter(|_| length == PACKET_BYTES);
            if let Some(delay) = delay {
                // Paused clock.
                sleep(delay).await;
            }
        }
    };
    let replies = async {
        let (mut packet, held) = (vec![0; PACKET_BYTES], state.lock().replies.clone());
        while let Ok(length @ 1..) = from_callee.read(&mut packet).await {
            drop(held.read().await);
            pass().await;
            let _ = to_caller.write_all(&packet[..length]).await;
        }
    };
    tokio::select! {
        () = requests => {}
        () = replies => {}
    }
}
