//! Watches of keys, and topics.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream;
use async_nats::jetstream::consumer::DeliverPolicy;
use async_nats::jetstream::consumer::push::{Ordered, OrderedConfig};
use async_nats::{Message, Subscriber};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::runtime::Handle;

use super::super::options::jittered;
use super::NatsBucket;
use super::connection::unavailable;
use super::subjects;
use crate::{Change, Cursor, Event, Key, Prefix, StoreError, Topic, WatchError};

/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Keys whose last number a watch remembers. A watch that has read everything forgets them; one that is behind is
/// ended with a resync.
const KEYS_MAX: usize = 100_000;
/// Time until all servers of a cluster know of a new subscription. They are informed at once, but messages published
/// before that at another server are lost.
const PROPAGATION_DELAY: Duration = Duration::from_millis(100);

/// Messages are missing, or the position does not exist.
#[derive(Debug)]
struct Gap;

/// Reads the stream from a position on.
struct NatsWatch {
    bucket: Arc<NatsBucket>,
    prefix: Prefix,
    /// The number of the last message that was reported.
    position: u64,
    history: KeyHistory,
    /// The current consumer, and the number of connections that had broken before it.
    consumer: Option<(WatchConsumer, u64)>,
}

/// A consumer that is deleted when it is dropped.
struct WatchConsumer {
    bucket: Arc<NatsBucket>,
    name: String,
    messages: Ordered,
    executor: Handle,
}

impl Drop for WatchConsumer {
    fn drop(&mut self) {
        let (stream, name) = (self.bucket.stream.clone(), std::mem::take(&mut self.name));
        // If this fails, or the user lacks the permission, the server deletes it after 30 s.
        self.executor.spawn(async move { drop(stream.delete_consumer(&name).await) });
    }
}

/// The last number of each key since a position without gaps.
struct KeyHistory {
    since: u64,
    last: HashMap<Key, u64>,
}

impl KeyHistory {
    /// Whether a message that replaced number `previous` follows the last reported one.
    fn follows(&mut self, key: &Key, previous: Option<u64>, sequence: u64) -> bool {
        let last = self.last.insert(key.clone(), sequence);
        match (last, previous) {
            (Some(last), Some(previous)) => last == previous,
            (None, Some(previous)) => previous <= self.since,
            // Another client wrote this message without a condition.
            (_, None) => true,
        }
    }

    /// Forgets numbers that a watch without backlog does not need; returns whether the rest is within the limit.
    fn is_bounded(&mut self, position: u64, is_up_to_date: bool) -> bool {
        if self.last.len() < KEYS_MAX {
            return true;
        }
        if is_up_to_date {
            *self = KeyHistory { since: position, last: HashMap::new() };
        }
        is_up_to_date
    }
}

/// The changes of keys with this prefix after a cursor.
pub(super) fn changes(
    bucket: Arc<NatsBucket>,
    prefix: Prefix,
    from: &Cursor,
) -> BoxStream<'static, Result<Change, WatchError>> {
    let watch = subjects::position(from, bucket.created).map(|position| NatsWatch {
        bucket,
        prefix,
        position,
        history: KeyHistory { since: position, last: HashMap::new() },
        consumer: None,
    });
    let Some(watch) = watch else {
        return stream::iter([Err(WatchError::Resync)]).boxed();
    };
    stream::unfold(Some(watch), |watch| async {
        let mut watch = watch?;
        match watch.next().await {
            Ok(change) => Some((Ok(change), Some(watch))),
            Err(Gap) => Some((Err(WatchError::Resync), None)),
        }
    })
    .boxed()
}

impl NatsWatch {
    async fn next(&mut self) -> Result<Change, Gap> {
        loop {
            let Some((consumer, disconnects)) = &mut self.consumer else {
                self.begin().await?;
                continue;
            };
            let message = tokio::select! {
                message = consumer.messages.next() => message,
                () = self.bucket.connection.disconnected_since(*disconnects) => None,
            };
            let Some(Ok(message)) = message else {
                // It starts again after the last reported message.
                self.consumer = None;
                continue;
            };
            if let Some(change) = self.read_change(&message)? {
                return Ok(change);
            }
        }
    }

    /// Requests the messages after the position; retries until that succeeds.
    async fn begin(&mut self) -> Result<(), Gap> {
        loop {
            let disconnects = self.bucket.connection.disconnects();
            match self.bucket.last_sequence().await {
                Ok(last_sequence) if last_sequence < self.position => return Err(Gap),
                // The stream is another one.
                Err(StoreError::Refused(_)) => return Err(Gap),
                Ok(_) => match self.bucket.consumer(&self.prefix, self.position).await {
                    Ok(consumer) => {
                        self.consumer = Some((consumer, disconnects));
                        return Ok(());
                    }
                    Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
                },
                Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
            }
        }
    }

    fn read_change(&mut self, message: &jetstream::Message) -> Result<Option<Change>, Gap> {
        let info = message.info().map_err(|_| Gap)?;
        let (sequence, is_up_to_date) = (info.stream_sequence, info.pending == 0);
        if sequence <= self.position {
            return Ok(None);
        }
        // Otherwise later changes of other keys would be reported before the gap shows at its key.
        if self.prefix.as_str().is_empty() && sequence > self.position + 1 {
            return Err(Gap);
        }
        self.position = sequence;
        let Some(key) = self.bucket.subjects.key_of(&message.subject) else { return Ok(None) };
        let none = async_nats::HeaderMap::new();
        let headers = message.headers.as_ref().unwrap_or(&none);
        let previous = subjects::previous(headers);
        if !key.has(&self.prefix) {
            return Ok(None);
        }
        if !self.history.follows(&key, previous, sequence)
            || !self.history.is_bounded(sequence, is_up_to_date)
        {
            return Err(Gap);
        }
        let is_deletion = subjects::is_deletion(headers);
        Ok(Some(Change {
            key,
            value: (!is_deletion).then(|| message.payload.clone()),
            revision: subjects::revision(sequence, is_deletion),
            previous,
            cursor: subjects::cursor(self.bucket.created, sequence),
        }))
    }
}

impl NatsBucket {
    async fn consumer(
        self: &Arc<Self>,
        prefix: &Prefix,
        position: u64,
    ) -> Result<WatchConsumer, StoreError> {
        let config = OrderedConfig {
            deliver_subject: self.connection.client.new_inbox(),
            filter_subject: self.subjects.below(prefix),
            deliver_policy: DeliverPolicy::ByStartSequence { start_sequence: position + 1 },
            ..OrderedConfig::default()
        };
        let asking = async {
            let consumer = self.stream.create_consumer(config).await.map_err(unavailable)?;
            let name = consumer.cached_info().name.clone();
            let messages = consumer.messages().await.map_err(unavailable)?;
            Ok(WatchConsumer { bucket: self.clone(), name, messages, executor: Handle::current() })
        };
        self.connection.run_read(&self.subjects.api("CONSUMER.CREATE"), asking).await
    }

    /// Subscribes to one topic, or to the whole bucket if there are several: two subscriptions would not keep the
    /// order.
    async fn subscriber(&self, topics: &[Topic]) -> Result<Subscriber, StoreError> {
        let subject = match topics {
            [topic] => self.subjects.topic(topic),
            _ => self.subjects.topics(),
        };
        let asking = async {
            let subscriber = self.connection.client.subscribe(subject.clone()).await;
            let subscriber = subscriber.map_err(unavailable)?;
            self.connection.flush(self.subjects.unused()).await?;
            Ok(subscriber)
        };
        let subscriber = self.connection.run_read(&subject, asking).await?;
        if self.connection.client.server_info().cluster.is_some() {
            tokio::time::sleep(PROPAGATION_DELAY).await;
        }
        Ok(subscriber)
    }
}

struct NatsListener {
    bucket: Arc<NatsBucket>,
    topics: Vec<Topic>,
    subscription: Option<(Subscriber, u64)>,
}

/// The messages of these topics. The first event, and the first after an interruption, tells that the subscription is
/// active.
pub(super) fn messages(bucket: Arc<NatsBucket>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
    let listener = NatsListener { bucket, topics, subscription: None };
    stream::unfold(listener, |mut listener| async {
        let event = listener.next().await;
        Some((event, listener))
    })
    .boxed()
}

impl NatsListener {
    async fn next(&mut self) -> Event {
        loop {
            let Some((subscriber, disconnects)) = &mut self.subscription else {
                self.listen().await;
                return Event::Listening;
            };
            let message = tokio::select! {
                biased;
                message = subscriber.next() => message,
                () = self.bucket.connection.disconnected_since(*disconnects) => None,
            };
            let Some(message) = message else {
                self.subscription = None;
                continue;
            };
            if let Some(topic) = self.topic_of(&message) {
                return Event::Message { topic, message: message.payload };
            }
        }
    }

    fn topic_of(&self, message: &Message) -> Option<Topic> {
        let subjects = &self.bucket.subjects;
        self.topics.iter().find(|topic| subjects.topic(topic) == message.subject.as_str()).cloned()
    }

    async fn listen(&mut self) {
        loop {
            let disconnects = self.bucket.connection.disconnects();
            match self.bucket.subscriber(&self.topics).await {
                Ok(subscriber) => {
                    self.subscription = Some((subscriber, disconnects));
                    return;
                }
                Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_message_is_detected() {
        let mut history = KeyHistory { since: 10, last: HashMap::new() };
        let (one, two) = (Key::new("one").unwrap(), Key::new("two").unwrap());
        // One that replaced a message from before the position, and one that replaced none.
        assert!(history.follows(&one, Some(7), 11));
        assert!(history.follows(&two, Some(0), 12));
        assert!(history.follows(&one, Some(11), 13));
        // Message 14 is missing.
        assert!(!history.follows(&two, Some(14), 15));
        let three = Key::new("three").unwrap();
        assert!(!history.follows(&three, Some(14), 16));
    }

    #[test]
    fn the_key_history_is_bounded() {
        let full = || (0..KEYS_MAX).map(|n| (Key::new(&n.to_string()).unwrap(), 1)).collect();
        let mut history = KeyHistory { since: 0, last: full() };
        assert!(!history.is_bounded(5, false));
        assert!(history.is_bounded(5, true));
        assert_eq!((history.since, history.last.len()), (5, 0));
    }
}
