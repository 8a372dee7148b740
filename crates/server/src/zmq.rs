//! Publishes changes of rows on a ZeroMQ PUB socket, in the form that OpenStack's Dragonflow reads.
//!
//! The sending half of the protocol is implemented here, because the ZeroMQ libraries for Rust limit the number of
//! messages for a slow subscriber, not their size, and drop further ones without telling it. Here a subscriber that is too
//! far behind gets `sync` instead of what it missed.

mod connection;
mod message;
mod outbox;
mod protocol;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_core::{Change, RowChange};
use tenure_service::{Event, Subscription};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, consume_budget};

use crate::app::App;
use crate::config::ZmqConfig;
use crate::listen::{ConnectionTracker, handle_accept_error, set_socket_options};
use message::updates;
use outbox::Outbox;

/// Most subscribers at once. Further ones are disconnected, and try again.
const SUBSCRIBERS_MAX: usize = 1024;
/// Subscribers have at most one in this many file descriptors.
const DESCRIPTORS_SHARE: usize = 4;

/// How many of these file descriptors are reserved for subscribers.
pub(crate) fn subscribers_max(descriptors: usize) -> usize {
    SUBSCRIBERS_MAX.min(descriptors / DESCRIPTORS_SHARE)
}

/// A bound socket that publishes changes of rows.
pub(crate) struct Publisher {
    pub(crate) app: App,
    pub(crate) listener: TcpListener,
    pub(crate) config: ZmqConfig,
    /// HTTP connections, of which an idle one is closed if there are no file descriptors.
    pub(crate) connections: Arc<ConnectionTracker>,
    pub(crate) subscribers_max: usize,
}

/// What is waiting for each subscriber.
#[derive(Default)]
struct Outboxes(Mutex<HashMap<SocketAddr, Arc<Outbox>>>);

impl Publisher {
    /// Publishes until the server stops.
    pub(crate) async fn run(self) {
        // From before the first subscriber, so that all changes after its `sync` reach it.
        let changes = self.app.backend.changes(None);
        let outboxes = Arc::new(Outboxes::default());
        tokio::select! {
            () = self.forward(changes, &outboxes) => {}
            () = self.accept(&outboxes) => {}
        }
    }

    /// Passes all changes on. Returns when the backend stops.
    async fn forward(&self, mut changes: Subscription, outboxes: &Outboxes) {
        let reader = self.app.metrics.subscriber(true);
        loop {
            match changes.next().await {
                Event::Changes(changes) => {
                    for (_, change) in &changes {
                        if let Change::Row(row) = change {
                            self.publish(row, outboxes);
                            consume_budget().await;
                        }
                    }
                    if let Some((_, last)) = changes.last() {
                        reader.reached(last.revision());
                    }
                }
                Event::Resync(_) => {
                    self.app.metrics.feed_resync();
                    outboxes.resync();
                }
                Event::Slow => {
                    self.app.metrics.feed_slow();
                    changes = self.app.backend.changes(None);
                    outboxes.resync();
                }
                Event::Stopping => return,
            }
        }
    }

    fn publish(&self, change: &RowChange, outboxes: &Outboxes) {
        let table = change.name.table();
        if !table.is_of_users() || !self.config.has_table(table.as_str()) {
            return;
        }
        for update in updates(change, self.config.topics) {
            let slow = outboxes.send(update.topic.as_bytes(), || update.to_message());
            (0..slow).for_each(|_| self.app.metrics.feed_slow());
        }
    }

    async fn accept(&self, outboxes: &Arc<Outboxes>) {
        let mut served = JoinSet::new();
        loop {
            match self.listener.accept().await {
                Ok((stream, address)) => {
                    while served.try_join_next().is_some() {}
                    if served.len() < self.subscribers_max {
                        set_socket_options(&stream);
                        served.spawn(serve(self.app.clone(), stream, address, outboxes.clone()));
                    } else {
                        self.app.metrics.limit_hit("zmq_subscribers", self.subscribers_max as u64);
                    }
                }
                Err(error) => handle_accept_error(&error, &self.connections, "zmq").await,
            }
        }
    }
}

/// Serves a subscriber until one side closes the connection.
async fn serve(app: App, stream: TcpStream, address: SocketAddr, outboxes: Arc<Outboxes>) {
    let (reader, mut writer) = stream.into_split();
    let reader = match connection::shake_hands(reader, &mut writer).await {
        Ok(reader) => reader,
        Err(error) => {
            tracing::debug!(event = "handshake_failed", door = "zmq", error = %error);
            return;
        }
    };
    let _counted = app.metrics.zmq_subscriber();
    let outbox = Arc::new(Outbox::default());
    let _registered = outboxes.register(address, outbox.clone());
    // An error is a lost connection. The subscriber connects again, and gets `sync` first.
    let _ = tokio::select! {
        ended = connection::read_subscriptions(reader, &outbox) => ended,
        ended = connection::write_messages(writer, &outbox) => ended,
    };
}

impl Outboxes {
    /// Adds an outbox until the guard is dropped.
    fn register(self: &Arc<Self>, address: SocketAddr, outbox: Arc<Outbox>) -> Registered {
        self.0.lock().insert(address, outbox);
        Registered { outboxes: self.clone(), address }
    }

    /// Sends a message to all subscribers of the topic. Returns how many are too far behind and get `sync` instead.
    fn send(&self, topic: &[u8], write: impl FnOnce() -> Bytes) -> usize {
        let outboxes = self.0.lock();
        let mut subscribed = outboxes.values().filter(|outbox| outbox.has_topic(topic)).peekable();
        if subscribed.peek().is_none() {
            return 0;
        }
        let message = write();
        subscribed.filter(|outbox| !outbox.send(&message)).count()
    }

    fn resync(&self) {
        self.0.lock().values().for_each(|outbox| outbox.resync());
    }
}

/// Removes an outbox when it is dropped.
struct Registered {
    outboxes: Arc<Outboxes>,
    address: SocketAddr,
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.outboxes.0.lock().remove(&self.address);
    }
}
