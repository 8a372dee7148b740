//! `NOTIFY` announces changed counters, and delivers messages in several parts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use sqlx::postgres::{PgConnectOptions, PgListener, PgPoolOptions};
use sqlx::{Executor, query_scalar};
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::timeout;

use super::{CHANGES, MESSAGES, Postgres, query, statements};
use crate::drivers::options::jittered;
use crate::drivers::sql::{QueryError, Shared};
use crate::error::StoreError;
use crate::key::Topic;
use crate::store::Event;
use tokio::time::timeout_at;

/// Time between two notifications of one store: they serialise the commits that contain them.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(10);
/// Delay before the next attempt to listen or to notify.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// After this time without notifications, the connection is checked.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// Messages that a slow subscriber may lag behind.
const MESSAGES_BEHIND_MAX: usize = 1_024;
/// Size of a part. PostgreSQL limits notifications to 8,000 bytes, including the header.
const PIECE_BYTES: usize = 7_800;
/// The header: the random id of the message, the number of parts and the index of this part, as hexadecimal digits.
const HEADING_BYTES: usize = 16 + 4 + 4;

/// Announces changed counters, once in [`NOTIFY_INTERVAL`] unless a client waits for them.
#[derive(Default)]
pub(super) struct Notifier {
    pending: Mutex<PendingCounters>,
    urgent: Notify,
}

#[derive(Default)]
struct PendingCounters {
    counters: BTreeMap<usize, u64>,
    is_sending: bool,
}

impl Notifier {
    /// Ends the pause before the next notification.
    pub(super) fn hurry(&self) {
        self.urgent.notify_one();
    }

    pub(super) fn counter_changed(
        &self,
        shared: &Arc<Shared<Postgres>>,
        partition: usize,
        revision: u64,
    ) {
        let mut pending = self.pending.lock();
        let counters = pending.counters.entry(partition).or_default();
        *counters = revision.max(*counters);
        if !pending.is_sending {
            pending.is_sending = true;
            tokio::spawn(send_pending(shared.clone()));
        }
    }

    /// The next notification; `None`: there is nothing to announce, and the task ends.
    fn take_message(&self) -> Option<String> {
        let mut pending = self.pending.lock();
        let counters = std::mem::take(&mut pending.counters);
        pending.is_sending = !counters.is_empty();
        let words: Vec<String> = counters
            .into_iter()
            .map(|(partition, counter)| format!("{partition}:{counter}"))
            .collect();
        (!words.is_empty()).then(|| words.join(" "))
    }
}

async fn send_pending(shared: Arc<Shared<Postgres>>) {
    while let Some(counters) = shared.tables.notifier.take_message() {
        if send(&shared, counters).await.is_err() {
            // Watches find the change at their next check. A full database would refuse a login after each write.
            tokio::time::sleep(jittered(RETRY_DELAY)).await;
        }
        let _ = timeout(NOTIFY_INTERVAL, shared.tables.notifier.urgent.notified()).await;
    }
}

async fn send(shared: &Shared<Postgres>, counters: String) -> Result<(), StoreError> {
    query!(shared.tables.notifier_pool, |connection| statements::notify_counters(
        connection, counters
    ))
    .map_err(QueryError::into_read_error)
}

/// Passes notifications from the listening task on to subscribers.
pub(super) struct NotificationListener {
    received: broadcast::Sender<Notification>,
    /// The number of the listening connection; 0: there is none.
    listening: watch::Sender<u64>,
    connections: AtomicU64,
}

#[derive(Clone)]
enum Notification {
    Listening(u64),
    Message(Topic, bytes::Bytes),
}

impl Default for NotificationListener {
    fn default() -> Self {
        NotificationListener {
            received: broadcast::Sender::new(MESSAGES_BEHIND_MAX),
            listening: watch::Sender::new(0),
            connections: AtomicU64::new(0),
        }
    }
}

impl NotificationListener {
    /// Called before a new task starts: the connection of the previous one may not have noticed its end.
    pub(super) fn forget_connection(&self) {
        self.listening.send_replace(0);
    }
}

/// Marks the connection as not listening when it ends, unless another one listens already.
struct ListeningGuard<'a>(&'a NotificationListener, u64);

impl Drop for ListeningGuard<'_> {
    fn drop(&mut self) {
        self.0.listening.send_if_modified(|connection| {
            let is_ours = *connection == self.1;
            if is_ours {
                *connection = 0;
            }
            is_ours
        });
    }
}

/// Listens for notifications, and reconnects.
pub(super) async fn run_listener(shared: &Shared<Postgres>) {
    loop {
        // The checks of the counters find the next primary, and report the same errors.
        let _ = listen_to(shared, &shared.tables.hosts.current().options).await;
        tokio::time::sleep(jittered(RETRY_DELAY)).await;
    }
}

async fn listen_to(shared: &Shared<Postgres>, host: &PgConnectOptions) -> Result<(), sqlx::Error> {
    let limit = shared.tables.options.timeout;
    let late = |_| sqlx::Error::PoolTimedOut;
    let mut listener = timeout(limit, listener(host, limit)).await.map_err(late)??;
    let notifications = &shared.tables.notifications;
    let connection = notifications.connections.fetch_add(1, Ordering::Relaxed) + 1;
    let _listens = ListeningGuard(notifications, connection);
    notifications.listening.send_replace(connection);
    // There may be no subscribers. Later ones read the connection number.
    let _ = notifications.received.send(Notification::Listening(connection));
    let mut message = MessageAssembler::default();
    loop {
        let received = match timeout(IDLE_MAX, listener.try_recv()).await {
            Ok(received) => received?,
            Err(_) => {
                timeout(limit, listener.execute("SELECT 1")).await.map_err(late)??;
                continue;
            }
        };
        let Some(notification) = received else { return Ok(()) };
        match notification.channel() {
            CHANGES => update_counters(shared, notification.payload()),
            _ => {
                if let Some((topic, message)) = message.add(notification.payload()) {
                    let _ = notifications.received.send(Notification::Message(topic, message));
                }
            }
        }
    }
}

async fn listener(host: &PgConnectOptions, limit: Duration) -> Result<PgListener, sqlx::Error> {
    let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(limit);
    let mut listener = PgListener::connect_with(&pool.connect_lazy_with(host.clone())).await?;
    listener.eager_reconnect(false);
    let is_replica: bool =
        query_scalar("SELECT pg_is_in_recovery()").fetch_one(&mut listener).await?;
    if is_replica {
        return Err(sqlx::Error::Protocol(
            "LISTEN is not available on a replica: the URL must name the primary".into(),
        ));
    }
    listener.listen_all([CHANGES, MESSAGES]).await?;
    Ok(listener)
}

/// Parses `partition:counter …`, the format of [`Notifier::take_message`]. Anything else comes from another program.
fn update_counters(shared: &Shared<Postgres>, payload: &str) {
    for word in payload.split(' ') {
        let Some((partition, counter)) = word.split_once(':') else { continue };
        if let (Ok(partition), Ok(counter)) = (partition.parse(), counter.parse()) {
            shared.newest.raise(partition, counter);
        }
    }
}

/// Splits a message into notifications, each with a header and hexadecimal digits. The random id prevents PostgreSQL
/// from merging two equal messages, and readers from combining parts of different ones.
pub(super) fn split_message(topic: &Topic, message: &[u8]) -> Result<Vec<String>, StoreError> {
    let name = crate::drivers::sql::new_id()?;
    let topic_bytes = u16::try_from(topic.as_str().len()).expect("a topic is short");
    let assembled = [&topic_bytes.to_be_bytes(), topic.as_str().as_bytes(), message].concat();
    let pieces: Vec<&[u8]> = assembled.chunks(PIECE_BYTES / 2).collect();
    let piece = |(index, piece): (usize, &&[u8])| {
        let digits = hex::encode(piece);
        format!("{name}{:04x}{index:04x}{digits}", pieces.len())
    };
    Ok(pieces.iter().enumerate().map(piece).collect())
}

/// Reassembles a message. Its parts arrive one after the other, since they are sent in one transaction.
#[derive(Default)]
struct MessageAssembler {
    name: String,
    bytes: Vec<u8>,
    pieces: usize,
}

impl MessageAssembler {
    /// Adds a part. The last one completes the message.
    fn add(&mut self, payload: &str) -> Option<(Topic, bytes::Bytes)> {
        let (heading, digits) = payload.split_at_checked(HEADING_BYTES)?;
        let (name, numbers) = heading.split_at_checked(16)?;
        let (all, index) = numbers.split_at_checked(4)?;
        let (all, index) =
            (usize::from_str_radix(all, 16).ok()?, usize::from_str_radix(index, 16).ok()?);
        if index == 0 {
            *self = MessageAssembler { name: name.into(), bytes: Vec::new(), pieces: 0 };
        }
        if self.name != name || self.pieces != index {
            return None;
        }
        self.bytes.extend(hex::decode(digits).ok()?);
        self.pieces += 1;
        if self.pieces < all {
            return None;
        }
        let bytes = std::mem::take(&mut self.bytes);
        let (length, rest) = bytes.split_first_chunk::<2>()?;
        let (topic, message) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        let topic = Topic::new(std::str::from_utf8(topic).ok()?).ok()?;
        Some((topic, bytes::Bytes::copy_from_slice(message)))
    }
}

/// A subscription, and the number of the connection that it has seen.
struct PgSubscriber {
    shared: Arc<Shared<Postgres>>,
    received: broadcast::Receiver<Notification>,
    _poller: Arc<dyn std::any::Any + Send + Sync>,
    connection: u64,
    topics: Vec<Topic>,
}

pub(super) fn subscribe(
    shared: Arc<Shared<Postgres>>,
    topics: Vec<Topic>,
) -> BoxStream<'static, Event> {
    stream::unfold((shared, topics, None::<PgSubscriber>), |(shared, topics, subscriber)| async {
        let mut subscriber = match subscriber {
            Some(subscriber) => subscriber,
            None => {
                let subscriber = PgSubscriber::begin(shared.clone(), topics.clone()).await?;
                return Some((Event::Listening, (shared, topics, Some(subscriber))));
            }
        };
        let event = subscriber.next().await?;
        Some((event, (shared, topics, Some(subscriber))))
    })
    .boxed()
}

impl PgSubscriber {
    async fn begin(shared: Arc<Shared<Postgres>>, topics: Vec<Topic>) -> Option<Self> {
        let (received, poller) =
            (shared.tables.notifications.received.subscribe(), shared.poller());
        let mut listening = shared.tables.notifications.listening.subscribe();
        let connection = *listening.wait_for(|connection| *connection > 0).await.ok()?;
        Some(PgSubscriber { shared, received, _poller: poller, connection, topics })
    }

    async fn next(&mut self) -> Option<Event> {
        loop {
            match self.received.recv().await {
                Ok(Notification::Message(topic, message)) if self.topics.contains(&topic) => {
                    return Some(Event::Message { topic, message });
                }
                Ok(Notification::Listening(connection)) if connection > self.connection => {
                    self.connection = connection;
                    return Some(Event::Listening);
                }
                Ok(_) => {}
                Err(broadcast::error::RecvError::Lagged(_)) => {
                    self.connection = *self.shared.tables.notifications.listening.borrow();
                    return Some(Event::Listening);
                }
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_message_is_reassembled() {
        let topic = Topic::new("it's a topic").unwrap();
        for bytes in [0, 1, PIECE_BYTES, 65_536] {
            let message = vec![b'm'; bytes];
            let pieces = split_message(&topic, &message).unwrap();
            assert!(pieces.iter().all(|piece| piece.len() < 8_000));
            let mut assembled = MessageAssembler::default();
            let (last, first) = pieces.split_last().unwrap();
            assert!(first.iter().all(|piece| assembled.add(piece).is_none()));
            assert_eq!(assembled.add(last), Some((topic.clone(), message.into())));
        }
    }

    #[test]
    fn parts_of_different_messages_are_not_combined() {
        let topic = Topic::new("t").unwrap();
        let (one, two) = (
            split_message(&topic, &[1; 9_000]).unwrap(),
            split_message(&topic, &[2; 9_000]).unwrap(),
        );
        let mut assembled = MessageAssembler::default();
        assert!(assembled.add(&one[0]).is_none());
        for piece in &two[1..] {
            assert!(assembled.add(piece).is_none());
        }
        for strange in ["", "hello", "0123456789abcdefzzzz0000", "üüüüüüüüüüüüüüüüüüüüüüüüüüüü"]
        {
            assert!(assembled.add(strange).is_none(), "{strange}");
        }
    }
}
