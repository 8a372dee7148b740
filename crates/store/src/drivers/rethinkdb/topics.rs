//! Messages: a publisher overwrites the document of the topic, and each subscription has a changefeed of it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};

use super::client::{Client, Results};
use super::document::{Document, ReportedWrite, reported_writes, topic_id};
use super::error::ReqlError;
use crate::drivers::options::jittered;
use crate::{Event, Topic};

/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) async fn publish(
    client: &Arc<Client>,
    topic: &Topic,
    message: Bytes,
) -> Result<(), ReqlError> {
    let document = Document::new(topic_id(topic), topic.as_str(), 0, Some(message))?;
    client.write(&client.queries.publish(&document)).await.map(drop)
}

pub(super) fn subscribe(client: Arc<Client>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
    let subscription = TopicReader { client, topics, changefeed: None, unread: VecDeque::new() };
    let events = stream::unfold(subscription, |mut subscription| async {
        loop {
            match subscription.next().await {
                Ok(event) => return Some((event, subscription)),
                Err(_) => subscription.changefeed = None,
            }
            tokio::time::sleep(jittered(RETRY_DELAY)).await;
        }
    });
    events.boxed()
}

struct TopicReader {
    client: Arc<Client>,
    topics: Vec<Topic>,
    changefeed: Option<Results>,
    unread: VecDeque<ReportedWrite>,
}

impl TopicReader {
    async fn next(&mut self) -> Result<Event, ReqlError> {
        let Some(changefeed) = &mut self.changefeed else {
            let ids: BTreeSet<String> = self.topics.iter().map(topic_id).collect();
            let query = self.client.queries.changes_of(ids);
            self.changefeed = Some(self.client.start_changefeed(&query).await?);
            return Ok(Event::Listening);
        };
        loop {
            while let Some(ReportedWrite { new, .. }) = self.unread.pop_front() {
                if let Some(topic) = self.topics.iter().find(|topic| topic.as_str() == new.name) {
                    return Ok(Event::Message { topic: topic.clone(), message: new.value });
                }
            }
            self.unread = reported_writes(changefeed.wait_for_batch().await?)?.into();
        }
    }
}
