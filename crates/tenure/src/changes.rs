//! The change feed: each change of locks, rows and resources in commit order. If changes are missing, it says so.

mod consumer;
mod dispatch;
mod keyed_queues;

use std::fmt;
use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use futures::{Stream, StreamExt};
use serde::{Deserialize, Serialize};
use tenure_api::{ChangeEvent, ChangeFilter, LocksQuery, ResourceFilter, RowFilter, Timestamp};
use tenure_core::{Prefix, TableName, Topic, WallTime};
use tokio::sync::mpsc;

pub use consumer::Consumer;
pub use dispatch::DispatchError;

use crate::error::{Error, Refusal};
use crate::internal::ClientHandle;
use crate::internal::FeedEvent;
use crate::internal::calls::ListLocks;
use crate::internal::retry::Backoff;
use crate::internal::thread::Running;
use crate::text::IntoText;

/// Changes that are buffered for the reader.
const AHEAD_MAX: usize = 256;

/// A position in the change feed. Store it as text to continue from there later, without a gap.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Cursor(String);

impl Cursor {
    /// The position before the oldest change that is kept.
    pub fn oldest() -> Self {
        Cursor("0".into())
    }

    /// The position before the first kept change at or after a time, by the server's clock.
    pub fn before(time: SystemTime) -> Self {
        Cursor(Timestamp(WallTime::of(time)).to_string())
    }

    /// Whether it always means the same change. The oldest kept one, also of those after a time, becomes a later one.
    fn is_fixed(&self) -> bool {
        *self != Cursor::oldest() && self.0.parse::<Timestamp>().is_err()
    }

    /// The text to store.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<String> for Cursor {
    fn from(text: String) -> Self {
        Cursor(text)
    }
}

impl FromStr for Cursor {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Cursor(text.to_owned()))
    }
}

/// An event of the change feed.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A lock, row or resource has changed.
    Change {
        /// The position after it.
        cursor: Cursor,
        /// The change.
        change: ChangeEvent,
    },
    /// A gap: changes before this position are no longer kept. Read the state again; the feed continues from here.
    Resync {
        /// The position that the feed continues from.
        cursor: Cursor,
    },
}

impl Event {
    /// The position after it.
    pub fn cursor(&self) -> &Cursor {
        match self {
            Event::Change { cursor, .. } | Event::Resync { cursor } => cursor,
        }
    }
}

/// A filter for the change feed; see [`Tenure::changes`](crate::Tenure::changes).
///
/// ```
/// # use tenure::{Event, Tenure, api::ChangeEvent};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tenure = Tenure::connect("memory:").await?;
/// let mut changes = tenure.changes().table("lport").previous().stream().await?;
/// tenure.table::<u8>("lport").create("p1", &1).await?;
/// let Some(Event::Change { cursor, change }) = changes.next().await.transpose()? else { return Ok(()) };
/// assert!(matches!(change, ChangeEvent::Row { previous: Some(None), .. }), "there was no row");
/// // Stored as text, the cursor continues from here later.
/// let later = tenure.changes().table("lport").from(cursor.to_string().into());
/// # let _ = later;
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing is read before `stream` or `consumer`"]
#[derive(Debug, Clone)]
pub struct Changes {
    client: Arc<ClientHandle>,
    locks: bool,
    rows: bool,
    table: Option<String>,
    resources: bool,
    kind: Option<String>,
    topic: Result<Option<Topic>, Refusal>,
    prefix: String,
    previous: bool,
    from: Option<Cursor>,
}

impl Changes {
    pub(crate) fn new(client: Arc<ClientHandle>) -> Self {
        Changes {
            client,
            locks: false,
            rows: false,
            table: None,
            resources: false,
            kind: None,
            topic: Ok(None),
            prefix: String::new(),
            previous: false,
            from: None,
        }
    }

    /// Includes changes of locks. Without this, [`rows`](Changes::rows) and [`resources`](Changes::resources) all
    /// changes are included.
    pub fn locks(mut self) -> Self {
        self.locks = true;
        self
    }

    /// Includes changes of rows.
    pub fn rows(mut self) -> Self {
        self.rows = true;
        self
    }

    /// Includes changes of the rows of this table.
    pub fn table(mut self, name: impl Into<String>) -> Self {
        self.table = Some(name.into());
        self.rows()
    }

    /// Includes changes of rows with this topic. A row that gets the topic is reported as created, and one that gets
    /// another topic as deleted.
    pub fn topic(mut self, topic: impl IntoText<Topic>) -> Self {
        let topic = topic.into_text().map(Some);
        self.topic = topic.map_err(|why| Refusal::text("topic", &why));
        self.rows()
    }

    /// Includes changes of resources.
    pub fn resources(mut self) -> Self {
        self.resources = true;
        self
    }

    /// Includes changes of the resources of this kind.
    pub fn kind(mut self, name: impl Into<String>) -> Self {
        self.kind = Some(name.into());
        self.resources()
    }

    /// Only locks with names, rows with keys and resources with ids that begin with this.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Adds the previous value of each row.
    pub fn previous(mut self) -> Self {
        self.previous = true;
        self
    }

    /// Begins at this position. The default is now.
    pub fn from(mut self, cursor: Cursor) -> Self {
        self.from = Some(cursor);
        self
    }

    /// Opens the feed. All changes after this has returned are in the stream.
    pub async fn stream(self) -> Result<ChangeStream, Error> {
        let wanted = self.wanted()?;
        let from = self.begin().await?;
        Ok(ChangeStream::start(self.client, wanted, from))
    }

    /// The position to begin at. The answer to each list contains the present one.
    async fn begin(&self) -> Result<Cursor, Error> {
        if let Some(cursor) = &self.from {
            return Ok(cursor.clone());
        }
        let mut query = LocksQuery::default();
        query.limit = Some(1);
        Ok(Cursor(self.client.call(ListLocks(query)).await?.cursor))
    }

    fn wanted(&self) -> Result<ChangeFilter, Refusal> {
        let namespace = &self.client.namespace;
        let are_all = !self.locks && !self.rows && !self.resources;
        let wants = |kind: bool| kind || are_all;
        let full = |name: &Option<String>| -> Result<Option<TableName>, Refusal> {
            name.as_ref().map(|name| namespace.full_table(name)).transpose()
        };
        let own = Prefix::new(&self.prefix).map_err(|why| Refusal::text("prefix", &why))?;
        let locks = wants(self.locks).then(|| namespace.full_prefix(&self.prefix)).transpose()?;
        let mut rows = RowFilter::default();
        (rows.table, rows.tables) = (full(&self.table)?, namespace.full_prefix("")?);
        (rows.keys, rows.topic) = (own.clone(), self.topic.clone()?);
        rows.previous = self.previous;
        let mut resources = ResourceFilter::default();
        resources.kind = full(&self.kind)?;
        (resources.kinds, resources.ids) = (namespace.full_prefix("")?, own);
        let mut filter = ChangeFilter::default();
        (filter.locks, filter.rows) = (locks, wants(self.rows).then_some(rows));
        filter.resources = wants(self.resources).then_some(resources);
        Ok(filter)
    }
}

/// A stream of changes. Lost connections are made again for as long as it takes, and the stream continues without a
/// gap. An error is the last item, and one that a retry does not solve.
#[must_use = "a stream does nothing unless it is read"]
pub struct ChangeStream {
    events: mpsc::Receiver<Result<FeedEvent, Error>>,
    _reader: Running<()>,
    // Keeps the connection open while the stream is read.
    client: Arc<ClientHandle>,
}

impl fmt::Debug for ChangeStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChangeStream(…)")
    }
}

impl ChangeStream {
    fn start(client: Arc<ClientHandle>, wanted: ChangeFilter, from: Cursor) -> Self {
        let (sender, events) = mpsc::channel(AHEAD_MAX);
        let reader = client.start(|client| read(client, wanted, from.0, sender));
        ChangeStream { events, _reader: reader, client }
    }

    /// The next event; `None`: after an error, or when the connection was closed. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        StreamExt::next(self).await
    }

    /// The next event, or a position without a change for this filter.
    async fn next_event_or_position(&mut self) -> Option<Result<FeedEvent, Error>> {
        self.events.recv().await
    }
}

impl Stream for ChangeStream {
    type Item = Result<Event, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match ready!(self.events.poll_recv(context)).map(|received| received.map(event)) {
                Some(Ok(None)) => {}
                Some(Ok(Some(event))) => return Poll::Ready(Some(Ok(event))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}

async fn read(
    client: Arc<crate::internal::Client>,
    wanted: ChangeFilter,
    mut from: String,
    to: mpsc::Sender<Result<FeedEvent, Error>>,
) {
    let mut backoff = Backoff::default();
    loop {
        let mut feed = client.changes(wanted.clone(), from.clone());
        while let Some(received) = feed.next().await {
            let received = match received {
                Ok(received) => received,
                Err(failure) if failure.is_final() => {
                    // The reader may be gone.
                    let _unread = to.send(Err(failure.into())).await;
                    return;
                }
                Err(_temporary) => break,
            };
            // A server that accepts connections and ends them must not cause a busy loop.
            if !matches!(received, FeedEvent::Position(_)) {
                backoff.reset();
            }
            from = position(&received).to_owned();
            if to.send(Ok(received)).await.is_err() {
                return;
            }
        }
        if client.check_open().is_err() {
            return;
        }
        client.back_off(&mut backoff, Default::default()).await;
    }
}

fn position(received: &FeedEvent) -> &str {
    match received {
        FeedEvent::Change(cursor, _) | FeedEvent::Resync(cursor) | FeedEvent::Position(cursor) => {
            cursor
        }
    }
}

/// The event for the user; `None`: only the position has changed.
fn event(received: FeedEvent) -> Option<Event> {
    match received {
        FeedEvent::Change(cursor, change) => Some(Event::Change { cursor: Cursor(cursor), change }),
        FeedEvent::Resync(cursor) => Some(Event::Resync { cursor: Cursor(cursor) }),
        FeedEvent::Position(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cursor_from_the_server_is_fixed() {
        let cursors =
            [Cursor("0.42".into()), Cursor::oldest(), Cursor::before(SystemTime::UNIX_EPOCH)];
        assert_eq!(cursors.map(|cursor| cursor.is_fixed()), [true, false, false]);
    }
}
