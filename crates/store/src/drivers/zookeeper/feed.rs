//! Reads the feed. The entries of a segment are numbered without gaps, so the path of the next entry is known: the
//! reader watches its creation and keeps its position, whatever happens to the connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::{self, BoxStream};
use zookeeper_client::{Client, Error, OneshotWatcher, Stat};

use super::super::options::jittered;
use super::layout::{ChangedValue, Entry, FeedPosition};
use super::rows::{optional, order};
use super::{Generation, Tree};
use crate::{Change, Cursor, Event, Key, Prefix, StoreError, Topic, WatchError};

/// Entries read at once by a reader that is behind.
const READ_AHEAD_MAX: usize = 64;
/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Interval after which a reader checks for entries even without a notification, in case one was lost.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Entries were deleted before they were read, or the position does not exist.
#[derive(Debug)]
struct FeedGap;

/// What is at a position of the feed.
enum FeedState {
    /// Entries from the position on, each with its transaction.
    Entries(Vec<(u64, Entry)>),
    /// No entry yet; the watcher reports its creation.
    Empty(OneshotWatcher),
    /// The segment ends here.
    SegmentEnd,
    Gap,
}

impl Tree {
    /// The position after the last entry.
    pub(super) async fn head(&self) -> Result<(Generation, FeedPosition), StoreError> {
        let generation = self.read_generation().await?;
        let path = self.layout.segment(generation.segment);
        let stat = self.session.ask(|client| async move { client.check_stat(&path).await }).await?;
        // Segments are deleted only long after the feed has moved on.
        let why = || {
            StoreError::Unavailable(
                "the list of changes in ZooKeeper changed while it was read; try again".into(),
            )
        };
        let number = entries_of(&stat.ok_or_else(why)?);
        Ok((generation, FeedPosition { segment: generation.segment, number }))
    }

    /// The value of an entry that was too large for it; `None` if it was overwritten.
    async fn node_value(
        &self,
        key: &Key,
        written: u64,
    ) -> Result<Option<bytes::Bytes>, StoreError> {
        let path = self.layout.key(key.as_str());
        let read = self.session.ask(|client| async move { optional(client.get_data(&path).await) });
        let found = read.await?.filter(|(_, stat)| order(stat.mzxid) == written);
        Ok(found.and_then(|(row, _)| super::layout::value(row)))
    }
}

/// The number of entries that a segment ever had. The server reports twice the number of created nodes minus the
/// existing ones.
pub(super) fn entries_of(segment: &Stat) -> u32 {
    let made = (i64::from(segment.cversion) + i64::from(segment.num_children)) / 2;
    u32::try_from(made).unwrap_or_default()
}

/// Reads the feed from a position on.
pub(super) struct FeedReader {
    tree: Arc<Tree>,
    position: Option<FeedPosition>,
    /// Whether the entry before the position was just read. Then the next entry appears here, even if the segment
    /// ends.
    is_next: bool,
    /// Entries that were read but not reported yet, each with the position after it.
    read: VecDeque<(u64, Entry, FeedPosition)>,
    ahead: usize,
}

impl FeedReader {
    /// A reader that reports a gap if the cursor belongs to another tree.
    pub(super) fn at_cursor(tree: Arc<Tree>, cursor: &Cursor) -> Self {
        let position = FeedPosition::of(cursor, &tree.name);
        FeedReader { tree, position, is_next: false, read: VecDeque::new(), ahead: 1 }
    }

    fn at(tree: Arc<Tree>, position: FeedPosition) -> Self {
        FeedReader {
            tree,
            position: Some(position),
            is_next: false,
            read: VecDeque::new(),
            ahead: 1,
        }
    }

    /// The changes of keys with this prefix.
    pub(super) fn changes(self, prefix: Prefix) -> BoxStream<'static, Result<Change, WatchError>> {
        stream::unfold(Some((self, prefix)), |state| async {
            let (mut reader, prefix) = state?;
            match reader.next_change(&prefix).await {
                Ok(change) => Some((Ok(change), Some((reader, prefix)))),
                Err(FeedGap) => Some((Err(WatchError::Resync), None)),
            }
        })
        .boxed()
    }

    async fn next_change(&mut self, prefix: &Prefix) -> Result<Change, FeedGap> {
        loop {
            let (written, entry, position) = self.next().await?;
            let Entry::Change { name, previous, tag, change } = entry else { continue };
            let key = Key::new(&name).map_err(|_| FeedGap)?;
            if !key.has(prefix) {
                continue;
            }
            let value = match change {
                ChangedValue::Deleted => None,
                ChangedValue::Value(value) => Some(value),
                ChangedValue::InNode => Some(self.read_node_value(&key, written).await?),
            };
            let cursor = position.cursor(&self.tree.name);
            let previous = (previous > 0).then_some(previous);
            return Ok(Change { key, value, revision: tag.revision(written), previous, cursor });
        }
    }

    async fn read_node_value(&self, key: &Key, written: u64) -> Result<bytes::Bytes, FeedGap> {
        loop {
            match self.tree.node_value(key, written).await {
                Ok(value) => return value.ok_or(FeedGap),
                Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
            }
        }
    }

    /// The next entry, its transaction, and the position after it. Waits and retries as long as necessary.
    async fn next(&mut self) -> Result<(u64, Entry, FeedPosition), FeedGap> {
        loop {
            if let Some(read) = self.read.pop_front() {
                return Ok(read);
            }
            let position = self.position.ok_or(FeedGap)?;
            match self.read_position(position).await {
                Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
                Ok(FeedState::Entries(entries)) => self.take(position, entries),
                Ok(FeedState::SegmentEnd) => {
                    self.position = Some(FeedPosition { segment: position.segment + 1, number: 0 })
                }
                Ok(FeedState::Gap) => self.position = None,
                Ok(FeedState::Empty(watcher)) => {
                    self.ahead = 1;
                    // The position is checked again in any case, and more thoroughly if there is still no entry.
                    let changed = self.tree.feed_session.silence.unless_silent(watcher.changed());
                    let _ = tokio::time::timeout(jittered(RECHECK_INTERVAL), changed).await;
                    self.is_next = false;
                }
            }
        }
    }

    fn take(&mut self, mut position: FeedPosition, entries: Vec<(u64, Entry)>) {
        self.ahead = (self.ahead * 2).min(READ_AHEAD_MAX);
        for (written, entry) in entries {
            position = position.next();
            self.is_next = entry != Entry::NextSegment;
            if entry == Entry::NextSegment {
                position = FeedPosition { segment: position.segment + 1, number: 0 };
            }
            self.read.push_back((written, entry, position));
        }
        self.position = Some(position);
    }

    async fn read_position(&self, position: FeedPosition) -> Result<FeedState, StoreError> {
        let (layout, ahead) = (self.tree.layout.clone(), self.ahead);
        let paths = (0..ahead as u32)
            .map(|step| {
                layout.entry(FeedPosition {
                    number: position.number.saturating_add(step),
                    ..position
                })
            })
            .collect::<Vec<_>>();
        let read = self.tree.feed_session.ask(|client| async move {
            let reads = join_all(paths.iter().map(|path| client.get_data(path))).await;
            reads.into_iter().map(optional).collect::<Result<Vec<_>, Error>>()
        });
        let nodes = read.await?.into_iter().map_while(|node| node);
        let mut entries = Vec::new();
        for (packed, stat) in nodes {
            let Some(entry) = Entry::of(packed) else { return Ok(FeedState::Gap) };
            let ends = entry == Entry::NextSegment;
            entries.push((order(stat.czxid), entry));
            if ends {
                break;
            }
        }
        if !entries.is_empty() {
            return Ok(FeedState::Entries(entries));
        }
        if self.is_next {
            let entry = layout.entry(position);
            return self.tree.feed_session.ask(|client| watch_next(client, entry)).await;
        }
        let watch = [
            layout.entry(position),
            layout.segment(position.segment),
            layout.segment(position.segment + 1),
        ];
        self.tree.feed_session.ask(|client| inspect_position(client, watch, position)).await
    }
}

/// Waits for the entry after one that was read. This needs one request, and is the usual case in a busy feed.
async fn watch_next(client: Client, entry: String) -> Result<FeedState, Error> {
    let (there, watcher) = client.check_and_watch_stat(&entry).await?;
    Ok(if there.is_some() { FeedState::Entries(Vec::new()) } else { FeedState::Empty(watcher) })
}

/// Determines why a position has no entry: the feed ends here, the segment ends here, or it was deleted.
async fn inspect_position(
    client: Client,
    paths: [String; 3],
    position: FeedPosition,
) -> Result<FeedState, Error> {
    let [entry, segment, next] = &paths;
    // Both are sent together. Without the sync, a server that lags behind would not know a new position.
    let synced = client.sync(segment);
    let watched = client.check_and_watch_stat(entry);
    let (segment, next) = (client.check_stat(segment), client.check_stat(next));
    synced.await?;
    let (there, watcher) = watched.await?;
    let (segment, next) = (segment.await?, next.await?);
    if there.is_some() {
        return Ok(FeedState::Entries(Vec::new()));
    }
    let Some(segment) = segment else { return Ok(FeedState::Gap) };
    let made = entries_of(&segment);
    if position.number == made && next.is_none() {
        return Ok(FeedState::Empty(watcher));
    }
    if position.number == made {
        return Ok(FeedState::SegmentEnd);
    }
    // The entry was created between the two reads, or it was deleted.
    let made_meanwhile = client.check_stat(entry).await?.is_some();
    Ok(if made_meanwhile { FeedState::Entries(Vec::new()) } else { FeedState::Gap })
}

/// The messages of these topics. The first event, and the first after a gap, tells that the subscription is active.
pub(super) fn messages(tree: Arc<Tree>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
    stream::unfold(
        (tree, topics, None),
        |(tree, topics, reader): (_, _, Option<FeedReader>)| async {
            let mut reader = match reader {
                Some(reader) => reader,
                None => {
                    let reader = reader_from_now(&tree).await;
                    return Some((Event::Listening, (tree, topics, Some(reader))));
                }
            };
            loop {
                match reader.next().await {
                    Ok((_, Entry::Message { topic, message }, _)) => {
                        let Some(topic) = topics.iter().find(|one| one.as_str() == topic) else {
                            continue;
                        };
                        let event = Event::Message { topic: topic.clone(), message };
                        return Some((event, (tree, topics, Some(reader))));
                    }
                    Ok(_) => {}
                    Err(FeedGap) => {
                        reader = reader_from_now(&tree).await;
                        return Some((Event::Listening, (tree, topics, Some(reader))));
                    }
                }
            }
        },
    )
    .boxed()
}

async fn reader_from_now(tree: &Arc<Tree>) -> FeedReader {
    loop {
        match tree.head().await {
            Ok((_, position)) => return FeedReader::at(tree.clone(), position),
            Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
        }
    }
}
