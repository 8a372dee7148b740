//! Watches and subscriptions. Each polls the heads of its buckets, and reads the entries before them from the log.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::connection::Master;
use super::error::RequestError;
use super::layout::{BucketId, LogEntry, RINGS};
use super::protocol::{Condition, ObjectVersion};
use super::rows;
use crate::drivers::options::jittered;
use crate::{Change, Cursor, Event, Prefix, Revision, Topic, WatchError};

/// The interval doubles while nothing changes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
const POLL_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Most entries that one poll reads from the log of a bucket.
const POLL_ENTRIES_MAX: u64 = 128;

pub(super) fn watch(
    cluster: Arc<Cluster>,
    prefix: Prefix,
    from: &Cursor,
) -> BoxStream<'static, Result<Change, WatchError>> {
    let (identity, resync) = (cluster.identity, stream::iter([Err(WatchError::Resync)]));
    let Some(mut numbers) = identity.parse_cursor(from) else { return resync.boxed() };
    let entries = entries_after(cluster, (0..).map(BucketId).zip(numbers));
    let changes = entries.filter_map(move |LogEntry { number, key, value, .. }| {
        numbers[BucketId::of(&key).0] = number;
        std::future::ready(key.has(&prefix).then(|| {
            let cursor = identity.cursor(numbers.into_iter());
            Ok(Change { key, value, revision: Revision::new(number), previous: None, cursor })
        }))
    });
    changes.chain(resync).boxed()
}

pub(super) fn subscribe(cluster: Arc<Cluster>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
    stream::repeat((cluster, topics))
        .then(|(cluster, topics)| listen(cluster, topics))
        .flatten()
        .boxed()
}

/// The events of a subscription from now until the first gap.
async fn listen(cluster: Arc<Cluster>, topics: Vec<Topic>) -> BoxStream<'static, Event> {
    let number = loop {
        if let Ok(mut session) = cluster.session(cluster.deadline()).await
            && let Ok(head) = rows::read_head(&mut session, BucketId::MESSAGES).await
        {
            break head.number;
        }
        sleep(jittered(POLL_RETRY_DELAY)).await;
    };
    let messages =
        entries_after(cluster, [(BucketId::MESSAGES, number)]).filter_map(move |entry| {
            let topic = topics.iter().find(|topic| topic.as_str() == entry.key.as_str()).cloned();
            let event =
                topic.zip(entry.value).map(|(topic, message)| Event::Message { topic, message });
            std::future::ready(event)
        });
    stream::iter([Event::Listening]).chain(messages).boxed()
}

/// The entries after these numbers. The stream ends at the first gap.
fn entries_after(
    cluster: Arc<Cluster>,
    numbers: impl IntoIterator<Item = (BucketId, u64)>,
) -> BoxStream<'static, LogEntry> {
    let position =
        |(bucket, number)| LogPosition { bucket, number, head: ObjectVersion::default() };
    let positions = numbers.into_iter().map(position).collect();
    let reader = LogReader { cluster, positions, entries: VecDeque::new(), has_gap: false };
    stream::unfold(reader, LogReader::next).boxed()
}

struct LogPosition {
    bucket: BucketId,
    /// The last entry that was read.
    number: u64,
    /// The last head that was reached. The master sends only newer ones.
    head: ObjectVersion,
}

struct LogReader {
    cluster: Arc<Cluster>,
    positions: Vec<LogPosition>,
    entries: VecDeque<LogEntry>,
    has_gap: bool,
}

impl LogReader {
    async fn next(mut self) -> Option<(LogEntry, Self)> {
        let mut interval = POLL_INTERVAL_MIN;
        while self.entries.is_empty() && !self.has_gap {
            sleep(interval).await;
            interval = POLL_INTERVAL_MAX.min(interval * 2);
            // In a task, so that a stream that is not read does not keep a connection.
            let polling = tokio::spawn(async move { (self.poll().await, self) });
            let polled;
            (polled, self) = polling.await.ok()?;
            match polled {
                Ok(()) => {}
                Err(RequestError::Unusable(_)) => self.has_gap = true,
                Err(_) => interval = jittered(POLL_RETRY_DELAY),
            }
        }
        Some((self.entries.pop_front()?, self))
    }

    async fn poll(&mut self) -> Result<(), RequestError> {
        let mut session = self.cluster.session(self.cluster.deadline()).await?;
        let newer = |at: &LogPosition| (at.bucket.head_name(), Condition::After(at.head));
        let wanted: Vec<_> = self.positions.iter().map(newer).collect();
        let heads = session.master().read_if(&wanted).await?;
        for (at, head) in self.positions.iter_mut().zip(heads) {
            let Some(head) = head else { continue };
            let latest = LogEntry::decode(head.value).ok_or_else(RequestError::foreign_table)?;
            let (first, last) = (at.number.saturating_add(1), latest.number);
            let end = last.min(first.saturating_add(POLL_ENTRIES_MAX));
            let mut found = read_log(session.master(), at.bucket, first..end).await?;
            found.insert(last, latest);
            for entry in (first..=last).map_while(|number| found.remove(&number)) {
                at.number = entry.number;
                self.entries.push_back(entry);
            }
            if at.number == last {
                at.head = head.version;
            } else if at.number < first || at.number > last {
                self.has_gap = true;
            }
        }
        Ok(())
    }
}

/// Reads some of these entries. The first one is among them if the log still has it.
async fn read_log(
    master: &mut Master,
    bucket: BucketId,
    numbers: Range<u64>,
) -> Result<BTreeMap<u64, LogEntry>, RequestError> {
    let mut found = BTreeMap::new();
    for ring in &RINGS {
        let missing = numbers.clone().filter(|number| !found.contains_key(number));
        let names = missing.take(ring.slots).map(|number| ring.slot_name(bucket, number)).collect();
        for object in master.read(names).await? {
            found.extend(LogEntry::of(object)?.map(|entry| (entry.number, entry)));
        }
    }
    Ok(found)
}
