//! Messages that a database delivers.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use tenure_core::{KeyName, Message, MessageData, SubmitError, Topic};
use tenure_database::Database;
use tenure_store::{Event, Store};

use super::topic_shard::TopicShard;
use super::{MessageTransport, Messages, SHARDS_MAX, Shared};

impl Messages {
    pub(crate) fn over_database(database: Database) -> Self {
        let shards = if database.store().capabilities().native_publish { SHARDS_MAX } else { 1 };
        Messages::new(Box::new(database), shards, false)
    }
}

impl MessageTransport for Database {
    fn publish<'a>(
        &'a self,
        shared: &'a Shared,
        key: Option<KeyName>,
        message: Message,
    ) -> BoxFuture<'a, Result<Option<usize>, SubmitError>> {
        Box::pin(async move {
            let name = name_of(shared.index_of(&message.topic));
            let published = self.for_key(key).publish(&name, encode(&message)).await;
            published.map(|()| None)
        })
    }

    fn subscribe(&self, shared: &Arc<Shared>, index: usize, shard: &mut TopicShard) {
        shard.read_by(|run| tokio::spawn(read(shared.clone(), self.store(), index, run)));
    }
}

/// The name of a shard in the database.
fn name_of(shard: usize) -> tenure_store::Topic {
    tenure_store::Topic::new(&format!("messages-{shard}")).expect("it is short and plain")
}

/// Reads the messages of a shard from the database until its last listener has left.
async fn read(shared: Arc<Shared>, store: Arc<dyn Store>, shard: usize, run: u64) {
    let mut events = store.subscribe(vec![name_of(shard)]);
    while let Some(event) = events.next().await {
        let mut shard = shared.shards[shard].lock();
        // Another reader may have begun before this one has ended: no message is delivered twice.
        if !shard.is_read_by(run) {
            return;
        }
        match event {
            Event::Listening => shard.resume(),
            // Other programs may write to the same channels.
            Event::Message { message, .. } => {
                if let Some(message) = decode(&message) {
                    shard.deliver(&message);
                }
            }
        }
    }
}

/// The topic, a line end, which no topic contains, and the data.
fn encode(message: &Message) -> Bytes {
    format!("{}\n{}", message.topic, message.data.as_str()).into()
}

fn decode(bytes: &[u8]) -> Option<Message> {
    let (topic, data) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
    Some(Message { topic: Topic::new(topic).ok()?, data: MessageData::new(data).ok()? })
}

#[cfg(test)]
mod tests;
