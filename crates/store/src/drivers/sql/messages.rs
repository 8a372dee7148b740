//! Messages as rows, for databases that cannot deliver them. They are numbered by a counter, like changes, and kept
//! for a minute.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::watch;

use super::change_poller::PollerGuard;
use super::tables::{CHANGES_READ_MAX, Shared, Tables, number};
use super::watch_timeout::WatchTimeout;
use crate::drivers::options::jittered;
use crate::error::StoreError;
use crate::key::Topic;
use crate::store::Event;

/// Delay before a failed read is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A consistent read of messages.
pub(crate) struct Messages {
    pub(crate) newest: i64,
    /// Messages up to this number are deleted.
    pub(crate) low: i64,
    /// Number, topic and message, in order.
    pub(crate) rows: Vec<(i64, Vec<u8>, Vec<u8>)>,
    /// Whether this was the last part.
    pub(crate) is_all: bool,
}

/// A row of the result: counter, low mark, and a message or none.
type JoinedMessage = (i64, i64, Option<i64>, Option<Vec<u8>>, Option<Vec<u8>>);

impl Messages {
    /// The result of a read with at most [`CHANGES_READ_MAX`] messages, in any order.
    pub(crate) fn of(rows: Vec<JoinedMessage>) -> Self {
        let (newest, low) = rows.first().map_or((0, 0), |row| (row.0, row.1));
        let row = |(_, _, order, topic, message): JoinedMessage| Some((order?, topic?, message?));
        let mut rows: Vec<_> = rows.into_iter().filter_map(row).collect();
        rows.sort_unstable_by_key(|row| row.0);
        Messages { newest, low, is_all: rows.len() < CHANGES_READ_MAX, rows }
    }
}

/// Tables with messages. Their counter follows those of the partitions.
#[async_trait]
pub(crate) trait MessageRows: Tables {
    async fn messages(&self, after: u64) -> Result<Messages, StoreError>;
}

struct MessageReader<T: MessageRows> {
    shared: Arc<Shared<T>>,
    news: watch::Receiver<Vec<u64>>,
    _poller: Arc<PollerGuard>,
    topics: Vec<Topic>,
    position: u64,
    ready: VecDeque<Event>,
    timeout: WatchTimeout,
}

/// Subscribes to topics from the moment of [`Event::Listening`].
pub(crate) fn subscribe_to_rows<T: MessageRows>(
    shared: Arc<Shared<T>>,
    topics: Vec<Topic>,
) -> BoxStream<'static, Event> {
    stream::unfold((shared, topics, None::<MessageReader<T>>), |(shared, topics, reader)| async {
        let mut reader = match reader {
            Some(reader) => reader,
            None => {
                let reader = MessageReader::begin(shared.clone(), topics.clone()).await;
                return Some((Event::Listening, (shared, topics, Some(reader))));
            }
        };
        let event = reader.next().await;
        Some((event, (shared, topics, Some(reader))))
    })
    .boxed()
}

impl<T: MessageRows> MessageReader<T> {
    async fn begin(shared: Arc<Shared<T>>, topics: Vec<Topic>) -> Self {
        let (news, poller) = (shared.newest.subscribe(), shared.poller());
        let mut timeout = WatchTimeout::new();
        let position = loop {
            let read = timeout.run(&shared, |shared| async move { shared.tables.counters().await });
            if let Ok(counters) = read.await {
                break counters[T::PARTITIONS];
            }
            tokio::time::sleep(jittered(RETRY_DELAY)).await;
        };
        MessageReader {
            shared,
            news,
            _poller: poller,
            topics,
            position,
            ready: VecDeque::new(),
            timeout,
        }
    }

    async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return event;
            }
            if self.news.borrow_and_update()[T::PARTITIONS] == self.position {
                // The sender exists as long as `shared`.
                let _ = self.news.changed().await;
                continue;
            }
            match self.read().await {
                Ok(true) => {}
                // All messages were read. The notification was older.
                Ok(false) => drop(self.news.changed().await),
                Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
            }
        }
    }

    /// Whether the position has advanced.
    async fn read(&mut self) -> Result<bool, StoreError> {
        let after = self.position;
        let read = self
            .timeout
            .run(&self.shared, |shared| async move { shared.tables.messages(after).await });
        let read = read.await?;
        let (newest, low) = (number(read.newest)?, number(read.low)?);
        if self.position < low || self.position > newest {
            self.ready.push_back(Event::Listening);
        }
        let position =
            if read.is_all { newest } else { number(read.rows.last().map_or(0, |row| row.0))? };
        for (_, topic, message) in read.rows {
            let subscribed =
                self.topics.iter().find(|subscribed| subscribed.as_str().as_bytes() == topic);
            if let Some(topic) = subscribed.cloned() {
                self.ready.push_back(Event::Message { topic, message: message.into() });
            }
        }
        let came_further = self.position != position;
        self.position = position;
        Ok(came_further)
    }
}
