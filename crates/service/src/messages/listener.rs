//! One listener: its topics, and the messages that it has not read yet.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::{Backlog, ListenerEvent, Topic};
use tokio::sync::Notify;

use super::Messages;

/// The events of a listener.
#[derive(Default)]
pub(super) struct Queue {
    backlog: Mutex<Backlog>,
    news: Notify,
}

impl Queue {
    /// Adds events. Never waits.
    pub(super) fn add(&self, add: impl FnOnce(&mut Backlog)) {
        add(&mut self.backlog.lock());
        self.news.notify_one();
    }
}

/// Listens to some topics until it is dropped.
pub struct Listener {
    messages: Messages,
    topics: BTreeSet<Topic>,
    queue: Arc<Queue>,
}

impl Listener {
    pub(super) fn new(messages: Messages) -> Self {
        Listener { messages, topics: BTreeSet::new(), queue: Arc::default() }
    }

    /// Listens to one more topic. Needs a tokio runtime.
    pub fn add(&mut self, topic: Topic) {
        if self.topics.insert(topic.clone()) {
            self.messages.join(&topic, &self.queue);
        }
    }

    /// Stops listening to a topic. Messages that were delivered before are still returned.
    pub fn remove(&mut self, topic: &Topic) {
        if self.topics.remove(topic) {
            self.messages.leave(topic, &self.queue);
        }
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> ListenerEvent {
        loop {
            let received = self.queue.backlog.lock().pop();
            match received {
                Some(received) => return received,
                None => self.queue.news.notified().await,
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        while let Some(topic) = self.topics.first().cloned() {
            self.remove(&topic);
        }
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("topics", &self.topics).finish_non_exhaustive()
    }
}
