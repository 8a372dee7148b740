//! Messages over both backends: delivered to the current listeners of a topic, at most once.
//!
//! Topics are divided among a few *shards*. Over a database each shard is one subscription, opened by its first
//! listener and ended by its last: a thousand listeners cost the database no more than one, and a thousand topics no
//! more than [`SHARDS_MAX`]. Over a log a message goes directly to the listeners of this process, and to those of other
//! nodes over the connections between nodes.

#[cfg(feature = "database")]
mod database;
mod listener;
#[cfg(feature = "log")]
mod log;
mod topic_shard;

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_core::{KeyName, Message, SubmitError, Topic};

pub use listener::Listener;
use listener::Queue;
use topic_shard::TopicShard;

/// The number of shards, if the database can deliver only the messages of a subscription. Where every subscription
/// reads all messages, there is one. All programs over one database must use the same number.
const SHARDS_MAX: usize = 16;

/// The beginning of the topics on which the Redis ports of servers talk to each other. Clients cannot use them.
pub const INTERNAL_TOPIC_PREFIX: &str = "~tenure/redis/";

/// Publishes messages and delivers them; a cheap handle. All listeners of a process share one.
#[derive(Clone)]
pub struct Messages(Arc<Shared>);

struct Shared {
    transport: Box<dyn MessageTransport>,
    shards: Vec<Mutex<TopicShard>>,
}

/// How messages reach their listeners.
trait MessageTransport: Send + Sync {
    /// See [`Messages::publish`].
    fn publish<'a>(
        &'a self,
        shared: &'a Shared,
        key: Option<KeyName>,
        message: Message,
    ) -> BoxFuture<'a, Result<Option<usize>, SubmitError>>;

    /// Makes the messages of a shard arrive, now that it has a listener.
    fn subscribe(&self, shared: &Arc<Shared>, index: usize, shard: &mut TopicShard);
}

impl Messages {
    /// `is_listening`: messages arrive without a reader task.
    fn new(transport: Box<dyn MessageTransport>, shards: usize, is_listening: bool) -> Self {
        let shards = (0..shards).map(|_| Mutex::new(TopicShard::new(is_listening))).collect();
        Messages(Arc::new(Shared { transport, shards }))
    }

    /// Delivers a message to the current listeners. Returns their number, if it is known.
    pub async fn publish(&self, message: Message) -> Result<Option<usize>, SubmitError> {
        self.0.transport.publish(&self.0, None, message).await
    }

    /// Like [`Self::publish`]. Over a database, the messages of different API keys take turns.
    pub async fn publish_as(
        &self,
        key: KeyName,
        message: Message,
    ) -> Result<Option<usize>, SubmitError> {
        self.0.transport.publish(&self.0, Some(key), message).await
    }

    /// Listens to topics. Delivery of each begins with its [`ListenerEvent::Listening`](tenure_core::ListenerEvent). Needs a tokio runtime.
    pub fn listen(&self, topics: impl IntoIterator<Item = Topic>) -> Listener {
        let mut listener = Listener::new(self.clone());
        for topic in topics {
            listener.add(topic);
        }
        listener
    }

    fn join(&self, topic: &Topic, queue: &Arc<Queue>) {
        let mut shard = self.0.shard_of(topic).lock();
        shard.join(topic, queue);
        self.0.transport.subscribe(&self.0, self.0.index_of(topic), &mut shard);
    }

    fn leave(&self, topic: &Topic, queue: &Arc<Queue>) {
        self.0.shard_of(topic).lock().leave(topic, queue);
    }
}

impl Shared {
    fn shard_of(&self, topic: &Topic) -> &Mutex<TopicShard> {
        &self.shards[self.index_of(topic)]
    }

    /// The shard of a topic, the same in every process: FNV-1a.
    fn index_of(&self, topic: &Topic) -> usize {
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        topic.as_str().bytes().fold(0x811c_9dc5, step) as usize % self.shards.len()
    }
}
