//! What a subscriber has subscribed to, and the messages that wait for it.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound::{Included, Unbounded};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::message::{TOPIC_OF_ALL, sync};

/// Most bytes that wait for a subscriber. One message waits in any case, however long it is.
const BEHIND_BYTES_MAX: usize = 1 << 20;
/// Most topics of a subscriber.
const TOPICS_MAX: usize = 4096;
/// Short messages are written together, up to about this many bytes.
const WRITE_BYTES: usize = 64 * 1024;

/// Messages for one subscriber. If too many wait, they are replaced by one `sync`, so that a slow subscriber needs little
/// memory and knows that changes are missing.
#[derive(Default)]
pub(super) struct Outbox {
    state: Mutex<OutboxState>,
    filled: Notify,
}

#[derive(Default)]
struct OutboxState {
    /// The subscriber gets all topics that begin with one of these.
    topics: BTreeSet<Vec<u8>>,
    must_sync: bool,
    waiting: VecDeque<Bytes>,
    waiting_bytes: usize,
}

/// The subscriber has too many topics.
#[derive(Debug, thiserror::Error)]
#[error("the subscriber has more than {TOPICS_MAX} topics, which is the limit")]
pub(super) struct TooManyTopics;

impl Outbox {
    /// Adds a topic. The first one is followed by `sync`, because the subscriber may have missed changes before.
    pub(super) fn subscribe(&self, topic: &[u8]) -> Result<(), TooManyTopics> {
        let mut state = self.state.lock();
        if state.topics.is_empty() {
            state.resync();
            self.filled.notify_one();
        }
        if state.topics.len() == TOPICS_MAX && !state.topics.contains(topic) {
            return Err(TooManyTopics);
        }
        state.topics.insert(topic.to_owned());
        Ok(())
    }

    /// Removes a topic. libzmq sends each subscription, but only the cancellation of the last one.
    pub(super) fn unsubscribe(&self, topic: &[u8]) {
        self.state.lock().topics.remove(topic);
    }

    pub(super) fn has_topic(&self, topic: &[u8]) -> bool {
        self.state.lock().has_topic(topic)
    }

    /// Adds a message; `false`: there is no room, and the subscriber gets `sync` instead of all that waits.
    pub(super) fn send(&self, message: &Bytes) -> bool {
        let mut state = self.state.lock();
        // The subscriber reads the state after its `sync`, so it needs no change from before.
        if state.must_sync {
            return true;
        }
        let had_room = state.add(message.clone());
        self.filled.notify_one();
        had_room
    }

    /// Adds the response to a request, which needs no topic.
    pub(super) fn respond(&self, response: Bytes) {
        self.state.lock().add(response);
        self.filled.notify_one();
    }

    /// Replaces what waits by `sync`.
    pub(super) fn resync(&self) {
        self.state.lock().resync();
        self.filled.notify_one();
    }

    /// Waits for the next messages.
    pub(super) async fn next(&self) -> Bytes {
        loop {
            if let Some(messages) = self.state.lock().take() {
                return messages;
            }
            self.filled.notified().await;
        }
    }
}

impl OutboxState {
    /// Whether the subscriber has a topic with which this one begins.
    ///
    /// The last topic that sorts before this one either is its beginning, or shares a part with it. Then all other
    /// beginnings are in that part.
    fn has_topic(&self, topic: &[u8]) -> bool {
        let mut rest = topic;
        loop {
            let range = (Unbounded, Included(rest));
            let Some(last) = self.topics.range::<[u8], _>(range).next_back() else {
                return false;
            };
            let shared = last.iter().zip(rest).take_while(|(a, b)| a == b).count();
            if shared == last.len() {
                return true;
            }
            rest = &rest[..shared];
        }
    }

    /// Adds a message, or replaces all that waits by `sync` if there is no room.
    fn add(&mut self, message: Bytes) -> bool {
        let has_room =
            self.waiting.is_empty() || self.waiting_bytes + message.len() <= BEHIND_BYTES_MAX;
        if has_room {
            self.waiting_bytes += message.len();
            self.waiting.push_back(message);
        } else {
            self.resync();
        }
        has_room
    }

    fn resync(&mut self) {
        (self.waiting, self.waiting_bytes) = (VecDeque::new(), 0);
        self.must_sync = true;
    }

    /// Removes the next messages.
    fn take(&mut self) -> Option<Bytes> {
        if self.must_sync
            && let Some(first) = self.topics.first()
        {
            let of_all = TOPIC_OF_ALL.as_bytes();
            let message = sync(if self.has_topic(of_all) { of_all } else { first });
            self.must_sync = false;
            return Some(message);
        }
        let first = self.waiting.pop_front()?;
        self.waiting_bytes -= first.len();
        if self.waiting.is_empty() || first.len() >= WRITE_BYTES {
            return Some(first);
        }
        let mut together = BytesMut::from(&first[..]);
        while together.len() < WRITE_BYTES
            && let Some(next) = self.waiting.pop_front()
        {
            self.waiting_bytes -= next.len();
            together.extend_from_slice(&next);
        }
        Some(together.freeze())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn subscribed(topics: &[&str]) -> Outbox {
        let outbox = Outbox::default();
        topics.iter().for_each(|topic| outbox.subscribe(topic.as_bytes()).unwrap());
        outbox
    }

    fn next(outbox: &Outbox) -> Option<Bytes> {
        outbox.next().now_or_never()
    }

    #[test]
    fn a_subscription_is_the_beginning_of_a_topic() {
        let outbox = subscribed(&["D", "t-1", "t-1/a", "t-2"]);
        for topic in ["D", "Demo", "t-1", "t-1/a", "t-1/b", "t-10", "t-2x"] {
            assert!(outbox.has_topic(topic.as_bytes()), "{topic}");
        }
        for topic in ["", "C", "t", "t-", "t-3", "u", "d"] {
            assert!(!outbox.has_topic(topic.as_bytes()), "{topic}");
        }
        assert!(subscribed(&[""]).has_topic(b"any"));
    }

    #[test]
    fn one_cancellation_ends_all_subscriptions_of_a_topic() {
        let outbox = subscribed(&["a", "a"]);
        outbox.unsubscribe(b"b");
        assert!(outbox.has_topic(b"a"));
        outbox.unsubscribe(b"a");
        assert!(!outbox.has_topic(b"a"));
    }

    #[test]
    fn sync_comes_first_under_a_subscribed_topic() {
        for (topics, topic) in [(&["t-1", "D"][..], "D"), (&["t-2", "t-1"], "t-1"), (&[""], "D")] {
            let outbox = subscribed(topics);
            assert!(outbox.send(&Bytes::from_static(b"before")));
            assert_eq!(next(&outbox), Some(sync(topic.as_bytes())), "{topics:?}");
            assert_eq!(next(&outbox), None);
        }
        let outbox = Outbox::default();
        outbox.resync();
        assert_eq!(next(&outbox), None, "it has no topic yet");
        outbox.respond(Bytes::from_static(b"pong"));
        assert_eq!(next(&outbox), Some(Bytes::from_static(b"pong")));
    }

    #[test]
    fn messages_of_a_slow_subscriber_are_replaced_by_sync() {
        let outbox = subscribed(&["D"]);
        next(&outbox);
        let long = Bytes::from(vec![0; BEHIND_BYTES_MAX + 1]);
        assert!(outbox.send(&long), "a message fits if no other waits");
        assert!(!outbox.send(&Bytes::from_static(b"a")));
        assert!(outbox.send(&Bytes::from_static(b"b")), "it is reported once");
        assert_eq!(outbox.state.lock().waiting_bytes, 0);
        assert_eq!(next(&outbox), Some(sync(b"D")));
        assert!(outbox.send(&Bytes::from_static(b"c")) && outbox.send(&Bytes::from_static(b"d")));
        assert_eq!(next(&outbox), Some(Bytes::from_static(b"cd")));
        assert_eq!((next(&outbox), outbox.state.lock().waiting_bytes), (None, 0));
    }

    #[test]
    fn the_number_of_topics_is_limited() {
        let outbox = Outbox::default();
        for topic in 0..TOPICS_MAX {
            outbox.subscribe(topic.to_string().as_bytes()).unwrap();
        }
        assert!(outbox.subscribe(b"0").is_ok());
        assert!(outbox.subscribe(b"another").is_err());
    }
}
