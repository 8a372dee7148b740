//! Messages to the listeners of this process, and of the other nodes of its cluster.

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_core::{KeyName, Message, SubmitError};
use tenure_log::{Log, RemoteMessage};

use super::topic_shard::TopicShard;
use super::{MessageTransport, Messages, SHARDS_MAX, Shared};

/// `None`: all listeners are in this process.
struct Nodes(Option<Log>);

impl Messages {
    pub(crate) fn over_log(log: &Log) -> Self {
        let nodes = Nodes(log.is_in_cluster().then(|| log.clone()));
        let messages = Messages::new(Box::new(nodes), SHARDS_MAX, true);
        let here = Arc::downgrade(&messages.0);
        log.set_message_handler(Arc::new(move |message| {
            // Without a handle there are no listeners either.
            let Some(here) = here.upgrade() else { return };
            match message {
                RemoteMessage::Message(message) => {
                    here.shard_of(&message.topic).lock().deliver(&message);
                }
                RemoteMessage::Missing => {
                    here.shards.iter().for_each(|shard| shard.lock().resume())
                }
            }
        }));
        messages
    }
}

impl MessageTransport for Nodes {
    fn publish<'a>(
        &'a self,
        shared: &'a Shared,
        _: Option<KeyName>,
        message: Message,
    ) -> BoxFuture<'a, Result<Option<usize>, SubmitError>> {
        Box::pin(async move {
            if let Some(log) = &self.0 {
                log.broadcast(&message)?;
            }
            let listeners = shared.shard_of(&message.topic).lock().deliver(&message);
            Ok(self.0.is_none().then_some(listeners))
        })
    }

    /// Each node receives all messages.
    fn subscribe(&self, _: &Arc<Shared>, _: usize, _: &mut TopicShard) {}
}
